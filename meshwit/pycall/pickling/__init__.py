"""Extensions of pickle that both ends of a call use."""
