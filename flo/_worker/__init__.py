"""What all kinds of workers share."""
