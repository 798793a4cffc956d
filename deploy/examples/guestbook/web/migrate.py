"""A schema migration: records when each entry was signed. It is safe to repeat."""

from app import query

query("ALTER TABLE entries ADD COLUMN IF NOT EXISTS signed_at timestamptz NOT NULL DEFAULT now()")
print("the table entries has the column signed_at")
