CREATE TABLE IF NOT EXISTS "recorded" (
    name       TEXT NOT NULL PRIMARY KEY COLLATE BINARY, /* pushonce schema 1 */
    token      TEXT NOT NULL,
    document   TEXT NOT NULL,
    written_at TEXT NOT NULL,
    expires_at TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS "recorded_expires_at" ON "recorded" (expires_at);
