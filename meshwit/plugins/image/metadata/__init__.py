"""Photo metadata: dates, camera, credits and keywords."""
