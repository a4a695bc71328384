"""Where instances come from: named sets, stored sets, and a user's own."""
