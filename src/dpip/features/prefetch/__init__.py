"""`dpip prefetch`: fetch what projects need, so that they install offline."""
