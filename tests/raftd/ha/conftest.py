from tests.support.surroundings import surroundings

__all__ = ["surroundings"]
