-- The results of topology.go as batch queries. Each view has the keys and values of an output topic.

CREATE MACRO departure_json(f, w) AS to_json({
    flight: f.id, carrier: f.carrier, delay: f.delay, report: rfc3339(w.time), fog: coalesce(w.visibility < 1, false)});

CREATE VIEW departures AS
SELECT f.origin AS key, departure_json(f, w) AS value
FROM flights f ASOF LEFT JOIN weather w ON f.origin = w.origin AND f.departure >= w.time;

CREATE VIEW rain AS
SELECT f.origin AS key, departure_json(f, w) AS value
FROM flights f LEFT JOIN (FROM weather WHERE precipitation > 0) w
    ON f.origin = w.origin AND epoch(w.time) BETWEEN epoch(f.departure) - 3600 AND epoch(f.departure) + 3600;

CREATE VIEW "daily-delays" AS
SELECT carrier AS key, to_json({day: day, flights: count(*), minutes: sum(delay)::BIGINT, in_fog: count(*) FILTER (fog)}) AS value
FROM (SELECT carrier, delay, (departure AT TIME ZONE 'America/New_York')::DATE AS day, visibility < 1 AS fog
      FROM flights f ASOF LEFT JOIN weather w ON f.origin = w.origin AND f.departure >= w.time)
GROUP BY carrier, day;

CREATE VIEW rotations AS
WITH gaps AS (
    SELECT plane, departure, epoch(departure) - epoch(lag(departure) OVER (PARTITION BY plane ORDER BY departure)) AS gap
    FROM flights),
numbered AS (
    SELECT plane, departure, count(*) FILTER (gap > 12 * 3600) OVER (PARTITION BY plane ORDER BY departure) AS rotation
    FROM gaps)
SELECT plane AS key, to_json({first: rfc3339(min(departure)), last: rfc3339(max(departure)), flights: count(*)}) AS value
FROM numbered
GROUP BY plane, rotation;

CREATE VIEW locations AS
SELECT plane, id, name, time_zone
FROM (FROM flights QUALIFY departure = max(departure) OVER (PARTITION BY plane)) JOIN airports ON destination = code;

CREATE VIEW "plane-locations" AS
SELECT plane AS key, to_json({flight: id, name: name, time_zone: time_zone}) AS value
FROM locations;

CREATE VIEW "planes-per-time-zone" AS
SELECT time_zone AS key, to_json({planes: count(*)}) AS value
FROM locations
GROUP BY time_zone;
