CREATE TABLE orders (id bigint PRIMARY KEY, placed_at timestamptz NOT NULL, cents bigint NOT NULL);
INSERT INTO orders VALUES (1, '2026-03-01 09:10Z', 1200), (2, '2026-03-01 09:50Z', 800), (3, '2026-03-01 10:05Z', 500);
