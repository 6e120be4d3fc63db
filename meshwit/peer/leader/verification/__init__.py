"""Checks the results of lenders before a job uses them."""
