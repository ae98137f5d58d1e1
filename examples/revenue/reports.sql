CREATE TABLE revenue (hour timestamptz PRIMARY KEY, orders bigint NOT NULL, cents bigint NOT NULL);
