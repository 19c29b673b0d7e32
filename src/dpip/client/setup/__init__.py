"""`dpip setup`: the settings, shell files and service with which plain tools use the node."""
