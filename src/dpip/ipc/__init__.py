"""How the processes of one home find and trust each other."""
