"""Fixtures, fakes and pytest plugins that several folders of tests share."""
