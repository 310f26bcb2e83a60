"""Programs as users wrote them for a release: `functions` for 0.12.0, the others for 0.1.0."""
