"""`flo chaos`: real nodes, real faults, and a verdict. See DESIGN.md."""
