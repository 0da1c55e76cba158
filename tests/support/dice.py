"""Random choices for seeded tests."""


def mostly(dice, usual, *others):
    return usual if dice.random() < 0.9 else dice.choice(others)
