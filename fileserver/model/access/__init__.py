"""Authentication and admission: users, secrets, join tokens and the public names."""
