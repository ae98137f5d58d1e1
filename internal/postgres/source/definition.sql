-- The definition of the table $2 in the schema $1, with its membership in the publication $3.
-- It reads only catalog tables, so it takes no lock on the table and obeys the transaction's snapshot.
WITH RECURSIVE root AS (
    SELECT c.* FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = $1 AND c.relname = $2
), tree (oid, parent, attached) AS (
    SELECT oid, 0::oid, NULL::xid FROM root
    UNION ALL
    SELECT i.inhrelid, i.inhparent, i.xmin FROM tree
    JOIN pg_class parent ON parent.oid = tree.oid AND parent.relkind = 'p'
    JOIN pg_inherits i ON i.inhparent = tree.oid
), columns AS (
    SELECT a.*, a.xmin AS version FROM root JOIN pg_attribute a ON a.attrelid = root.oid
    WHERE a.attnum > 0 AND NOT a.attisdropped
), types (attnum, depth, oid, modifier, is_array) AS (
    -- Steps from a domain to its base type, and once from an array to its elements.
    SELECT attnum, 0, atttypid, atttypmod, false FROM columns
    UNION ALL
    SELECT attnum, depth + 1, CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END,
        greatest(modifier, t.typtypmod), is_array OR t.typtype <> 'd'
    FROM types JOIN pg_type t USING (oid)
    WHERE t.typtype = 'd' OR (t.typinput = 'array_in'::regproc AND t.typdelim = ',' AND NOT is_array)
), bases AS (
    SELECT DISTINCT ON (attnum) * FROM types ORDER BY attnum, depth DESC
), nested (attnum, oid) AS (
    -- All types that the values of a column contain, at any depth.
    SELECT attnum, atttypid FROM columns
    UNION
    SELECT nested.attnum, contained.oid FROM nested JOIN pg_type t USING (oid), LATERAL (
        VALUES (t.typbasetype), (t.typelem)
        UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
        UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)) contained (oid)
    WHERE contained.oid <> 0
), next_transaction (id) AS (
    -- A running transaction can be above the snapshot's xmax. age counts up to the next unused ID.
    SELECT id::text::int8 + age(id::xid) FROM pg_snapshot_xmax(pg_current_snapshot()) id
), members (attnum, type, enum_value, label, version, command, locker) AS (
    -- The values of the enums and the fields of the composite types, also the dropped fields.
    SELECT attnum, enumtypid, e.oid, enumlabel, e.xmin, e.cmin, e.xmax
    FROM nested JOIN pg_enum e ON e.enumtypid = nested.oid
    UNION ALL
    SELECT nested.attnum, t.oid, NULL, NULL, a.xmin, a.cmin, a.xmax
    FROM nested JOIN pg_type t USING (oid) JOIN pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0
), dated_members AS (
    -- since is version as a 64-bit ID, or 0 if the member is as CREATE TYPE has written it. The dependency
    -- of a type's array on it is written by that command, and never again. Setting xmax overwrites cmin.
    SELECT members.*, CASE
        WHEN version = created.xmin AND command = created.cmin AND locker = 0 AND created.xmax = 0 THEN 0
        ELSE next.id - (next.id - version::text::int8) % 4294967296 END AS since
    FROM next_transaction next, members
    LEFT JOIN pg_depend created ON created.refclassid = 'pg_type'::regclass AND created.refobjid = members.type
        AND created.classid = 'pg_type'::regclass
        AND created.objid = (SELECT typarray FROM pg_type WHERE oid = members.type)
), missing AS (
    SELECT DISTINCT a.attname FROM tree JOIN pg_attribute a ON a.attrelid = tree.oid WHERE a.atthasmissing
)
SELECT json_build_object(
    'oid', root.oid::int8,
    'kind', root.relkind,
    'isPartition', root.relispartition,
    'attributes', root.relnatts,
    'nextTransaction', (SELECT id FROM next_transaction),
    'columns', (
        SELECT json_agg(json_build_object(
            'number', attnum,
            'name', attname,
            'type', atttypid::int8,
            'base', bases.oid::int8,
            'isArray', is_array,
            'modifier', nullif(modifier, -1),
            'hasObjectNames', EXISTS (
                SELECT FROM nested JOIN pg_type t USING (oid)
                WHERE nested.attnum = columns.attnum AND t.typnamespace = 'pg_catalog'::regnamespace
                    AND (t.typname LIKE 'reg%' OR t.typname = 'aclitem')),
            'hasMilliseconds', bases.oid IN ('time'::regtype, 'timestamp'::regtype) AND modifier BETWEEN 0 AND 3,
            'enumValues', (
                SELECT json_object_agg(enum_value, json_build_object(
                    'type', m.type::int8, 'label', label, 'version', m.version::text, 'since', since))
                FROM dated_members m WHERE m.attnum = columns.attnum AND enum_value IS NOT NULL),
            'fieldsSince', (
                SELECT max(since) FROM dated_members m WHERE m.attnum = columns.attnum AND enum_value IS NULL),
            'types', (
                SELECT json_object_agg(t.oid, json_build_object(
                    'kind', CASE WHEN t.typtype = 'b' THEN 'a' ELSE t.typtype::text END,
                    'parts', CASE t.typtype
                        WHEN 'b' THEN ARRAY[t.typelem::int8]
                        WHEN 'd' THEN ARRAY[t.typbasetype::int8]
                        WHEN 'c' THEN ARRAY(SELECT atttypid::int8 FROM pg_attribute a
                            WHERE attrelid = t.typrelid AND a.attnum > 0 AND NOT attisdropped ORDER BY a.attnum)
                        ELSE ARRAY(SELECT rngsubtype::int8 FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid))
                    END))
                FROM nested JOIN pg_type t USING (oid)
                WHERE nested.attnum = columns.attnum AND (t.typtype <> 'b' OR t.typinput = 'array_in'::regproc)),
            'fields', (
                SELECT string_agg(concat_ws('/', a.attrelid, a.attnum, a.atttypid), ' ' ORDER BY a.attrelid, a.attnum)
                FROM nested JOIN pg_type t USING (oid) JOIN pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0
                WHERE nested.attnum = columns.attnum),
            'version', version::text,
            'hasInitialValue', attname IN (SELECT * FROM missing)
        ) ORDER BY attnum)
        FROM columns JOIN bases USING (attnum) WHERE attgenerated = ''),
    'generated', (SELECT json_object_agg(attname, attgenerated) FROM columns WHERE attgenerated <> ''),
    'key', (
        SELECT json_build_object('oid', oid::int8, 'columns', conkey, 'isDeferrable', condeferrable)
        FROM pg_constraint WHERE conrelid = root.oid AND contype = 'p'),
    'parts', (
        SELECT json_agg(json_build_object(
            'oid', c.oid::int8,
            'name', c.oid::regclass::text,
            'kind', c.relkind,
            'file', c.relfilenode::int8,
            'version', c.xmin::text,
            'parent', tree.parent::int8,
            'attached', tree.attached::text,
            'isLogged', c.relpersistence = 'p',
            'identity', c.relreplident,
            'hasLargeValues', c.reltoastrelid <> 0,
            'rows', greatest(c.reltuples, 0)::int8
        ) ORDER BY c.oid)
        FROM tree JOIN pg_class c USING (oid)),
    'membership', (
        SELECT json_build_object(
            'version', concat_ws('/', p.oid, p.xmin, r.oid),
            'isFiltered', coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') IS NOT NULL)
        FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid
        WHERE p.pubname = $3 AND r.prrelid = root.oid),
    'isReadable', has_table_privilege(root.oid, 'SELECT') AND has_schema_privilege(root.relnamespace, 'USAGE'),
    'isOwned', pg_has_role(root.relowner, 'USAGE'),
    'hasRowSecurity', row_security_active(root.oid))
FROM root
