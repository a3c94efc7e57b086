CREATE TABLE IF NOT EXISTS "recorded" (
    name       text        COLLATE "C" PRIMARY KEY,
    token      text        NOT NULL,
    document   text        NOT NULL,
    written_at timestamptz NOT NULL,
    expires_at timestamptz NOT NULL
);
CREATE INDEX IF NOT EXISTS "recorded_expires_at" ON "recorded" (expires_at);
COMMENT ON TABLE "recorded" IS 'pushonce schema 1';
REVOKE ALL ON "recorded" FROM PUBLIC;
DO $$ DECLARE api regrole; BEGIN
    FOR api IN SELECT oid FROM pg_roles WHERE rolname IN ('anon', 'anonymous', 'authenticated', 'web_anon') LOOP
        EXECUTE 'REVOKE ALL ON "recorded" FROM ' || api;
    END LOOP;
END $$;
