"""`raftctl top`: trends.py computes, view.py lays out, and display.py shows the result."""
