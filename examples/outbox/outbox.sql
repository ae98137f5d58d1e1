-- The application adds an event in the transaction that causes it.
CREATE TABLE outbox (
    id             bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    aggregate_type text  NOT NULL CHECK (aggregate_type IN ('order', 'customer')), -- chooses the topic
    aggregate_id   text  NOT NULL, -- becomes the key
    payload        jsonb NOT NULL
);

-- The source reads the event from the WAL, so the row can go at once. The table stays empty, and a
-- resync has no event to repeat.
CREATE FUNCTION delete_event() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM outbox WHERE id = NEW.id;
    RETURN NULL;
END $$;
CREATE TRIGGER delete_event AFTER INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION delete_event();
