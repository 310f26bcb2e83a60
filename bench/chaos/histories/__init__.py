"""What clients were told, and the rules that it has to obey."""
