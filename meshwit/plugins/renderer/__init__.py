"""CPU rendering of animated scenes with Mitsuba, by frame or by tile."""
