CREATE TABLE customers (id int PRIMARY KEY, country text NOT NULL, email text);
CREATE TABLE orders (
    id int PRIMARY KEY,
    customer_id int NOT NULL,
    country text NOT NULL,
    address text,
    total numeric NOT NULL,
    version int NOT NULL DEFAULT 1,
    placed timestamptz NOT NULL DEFAULT now()
);
