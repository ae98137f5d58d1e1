CREATE TABLE customers (id int PRIMARY KEY, country text, email text);
CREATE TABLE orders_eu (id int PRIMARY KEY, customer_id int, total numeric, version int, placed timestamptz);
CREATE TABLE orders_world (LIKE orders_eu INCLUDING ALL);
CREATE TABLE payments (id text PRIMARY KEY, order_id int, cents bigint);

CREATE VIEW orders AS TABLE orders_eu UNION ALL TABLE orders_world;
CREATE VIEW revenue AS
    SELECT date_trunc('hour', placed) AS hour, customers.country, sum(total) AS total
    FROM orders JOIN customers ON customers.id = customer_id
    GROUP BY 1, 2;
