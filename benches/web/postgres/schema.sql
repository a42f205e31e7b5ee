-- A write changes only `points`. The free space lets it stay in its page, without a new index
-- entry. Unlike `jsonb`, `json` is read without a conversion.
CREATE TABLE players (
    key text PRIMARY KEY,
    points bigint NOT NULL DEFAULT 0,
    profile json NOT NULL
) WITH (fillfactor = 70);

-- The idempotency keys, each with its request and its reply.
CREATE TABLE replies (
    player text,
    idempotency_key text,
    amount bigint NOT NULL,
    reply bigint NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (player, idempotency_key)
);
CREATE INDEX ON replies (created_at);

CREATE TABLE listings (
    market text,
    id bigint,
    price bigint NOT NULL,
    seller text NOT NULL,
    title text NOT NULL,
    PRIMARY KEY (market, id)
);
CREATE INDEX ON listings (market, price, id);
