package interfaces

import "context"

// workload is one feature through one interface.
//
// Its scripts run in a directory with the files of writeInput. The topic t has the records of the
// file "keyed" in six partitions. $N is the number of units to process. $OUT is a name that no other
// run has, and $RUN one that no other fixture has. $BROKER, $REST and $ENDPOINT are addresses.
type workload struct {
	name, title  string
	divisor      int  // if not 0, the workload processes only that fraction of the records
	ignoresShape bool // it runs on the first shape only
	usesPostgres bool // $DSN names a database, whose sessions count too

	// setup runs once, and before and count around each run. They are not measured. The output of
	// count, or else that of the run, is a positive number on which both sides must agree.
	setup, before, count string

	ours, peer side

	// These apply to the large size, if they are not 0.
	target, memoryTarget float64 // the highest ratios to the peer
	limit                float64 // the most microseconds of CPU for a unit
}

// side is Moldau's way to do a workload, or the peer's.
type side struct {
	name      string
	needs     string // a script that fails if a tool is missing
	usesKafka bool   // it runs against Apache Kafka, with that as $BROKER
	script    string
	run       func(context.Context, *trial) (count int, err error) // replaces script
	measure   func(context.Context, *trial) (measurement, error)   // replaces script, and decides whose cost counts
}

const (
	createOut   = `moldau topic create $OUT -p 6`
	countOut    = `moldau consume $OUT --until end -f '\n' | wc -l`
	createQueue = `moldau queue create $OUT && head -n $N values | moldau produce $OUT`
	// smallBatches are those of a producer that does not wait to fill them.
	smallBatches = `moldau topic create $OUT && moldau produce $OUT --max-message-bytes 16384 values`
	takeBackup   = `test -d repo || moldau backup create repo`
	countRows    = `psql $DSN -Atc 'SELECT count(*) FROM sunk'`

	consume     = `moldau consume t --until end `
	kcatConsume = `kcat -q -b $BROKER -C -e -t t `
	kcatProduce = `kcat -q -b $BROKER -P -t $OUT `
	curlJSON    = `curl -sS --fail-early -f -H 'Content-Type: application/json' `
	// copyFiles gives a backup's promise: the copy is on the disk, and has a checksum.
	copyFiles = `cp -r repo $OUT && sync -f $OUT && ` + hashFiles
	// hashFiles does not use sha256sum, which may lack the processor's instructions for SHA-256.
	hashFiles = `find repo -type f -exec openssl sha256 {} + >/dev/null && echo 1`
	// sink stops the sink once its offsets cover all records. Only a new transaction sees a new table.
	sink = `echo $DSN >dsn; moldau pg sink $OUT --dsn-file dsn --topics t=sunk & trap "kill $!; wait" EXIT
		psql $DSN -qc "DO 'BEGIN FOR i IN 1..2400 LOOP PERFORM pg_sleep(0.05); COMMIT;
			CONTINUE WHEN to_regclass(''moldau_offsets'') IS NULL;
			IF (SELECT sum(next_offset) FROM moldau_offsets) = $N THEN RETURN; END IF;
			END LOOP; RAISE ''the sink has not finished''; END'"`
	dropTables = `psql $DSN -qc 'DROP TABLE IF EXISTS sunk, moldau_offsets' -c "CREATE TABLE sunk ($(cat columns)`
)

func ours(script string) side { return side{script: script} }

// tools returns a peer that needs the commands which its name lists.
func tools(name, script string) side {
	return side{name: name, needs: `type $(tr -d , <<<'` + name + `')`, script: script}
}

// python returns a function of peers.py that needs a module besides the Kafka client.
func python(module, function string) side {
	return side{
		name:   "Python, " + module,
		needs:  `"$PYTHON" -c 'import confluent_kafka, orjson, ` + module + `'`,
		script: `"$PYTHON" ../peers.py ` + function,
	}
}

// writing returns w for scripts that write to the topic $OUT.
func writing(w workload) workload {
	w.before, w.count = createOut, countOut
	return w
}

// encoded returns a script that fills a topic with the records in the schema of its name.
func encoded(kind string) string {
	return `K=` + kind + `; moldau topic describe $K || { moldau topic create $K -p 6 &&
		moldau produce $K --value-schema $K values; }`
}

var (
	grepPeer = tools("kcat, grep", kcatConsume+`-K ' ' | LC_ALL=C grep -ciF USER7@`)
	jqPeer   = tools("kcat, jq", kcatConsume+`| jq -c 'select(.total > 999)' | wc -l`)
	copyPeer = tools("psql", `psql $DSN -qc '\copy sunk FROM table.csv CSV HEADER'`)
)

// workloads begins with those that read all topics, while there is only t.
var workloads = []workload{
	{
		name:   "backup-create",
		title:  "backup create",
		setup:  takeBackup,
		ours:   ours(`moldau backup create $OUT >/dev/null && echo 1`),
		peer:   tools("cp, openssl", copyFiles),
		target: 1,
	},
	{
		name:  "backup-restore",
		title: "backup restore",
		setup: takeBackup,
		ours:  ours(`moldau backup restore repo --to $OUT >/dev/null && echo 1`),
		peer:  tools("cp, openssl", copyFiles),
	},
	{
		name:  "backup-verify",
		title: "backup verify",
		setup: takeBackup,
		ours:  ours(`moldau backup verify repo >/dev/null && echo 1`),
		peer:  tools("openssl", hashFiles),
	},
	{
		name:  "log-verify",
		title: "log verify",
		setup: takeBackup + `; moldau backup restore repo --to restored`,
		ours:  ours(`moldau log verify restored >/dev/null && echo 1`),
		peer:  tools("cksum", `find restored -type f -exec cksum {} + >/dev/null && echo 1`),
	},
	{
		name:   "search",
		title:  "consume --search",
		ours:   ours(consume + `--search USER7@ | wc -l`),
		peer:   grepPeer,
		target: 1,
	},
	{
		name:   "search-console",
		title:  "the same in the console",
		ours:   side{run: scanConsole("search", "USER7@")},
		peer:   grepPeer,
		target: 1,
	},
	{
		name:   "filter",
		title:  "consume --filter",
		ours:   ours(consume + `--filter '.value.total > 999' | wc -l`),
		peer:   jqPeer,
		target: 0.5,
	},
	{
		name:   "filter-console",
		title:  "the same in the console",
		ours:   side{run: scanConsole("filter", ".value.total > 999")},
		peer:   jqPeer,
		target: 0.5,
	},
	{
		name:   "consume-plain",
		title:  "consume",
		ours:   ours(consume + `| wc -l`),
		peer:   tools("kcat", kcatConsume+`| wc -l`),
		target: 1,
	},
	{
		name:  "consume-json",
		title: "consume -o json",
		ours:  ours(consume + `-o json | wc -l`),
		peer:  tools("kcat", kcatConsume+`-J | wc -l`),
	},
	{
		name:  "consume-key",
		title: "consume --key",
		ours:  ours(consume + `--key $(head -c 16 keyed) | wc -l`),
		peer:  tools("kcat, grep", kcatConsume+`-f '%k\n' | grep -c $(head -c 16 keyed)`),
	},
	{
		name:  "consume-avro",
		title: "consume, of Avro",
		setup: encoded("avro"),
		ours:  ours(`moldau consume avro --until end | wc -l`),
		peer:  python("fastavro", "consume_avro | wc -l"),
	},
	{
		name:  "consume-protobuf",
		title: "consume, of Protobuf",
		setup: encoded("avro") + "\n" + encoded("protobuf"),
		ours:  ours(`moldau consume protobuf --until end | wc -l`),
		peer:  side{name: "Moldau's Avro", script: `moldau consume avro --until end | wc -l`},
	},
	writing(workload{
		name:   "produce-plain",
		title:  "produce",
		ours:   ours(`moldau produce $OUT values`),
		peer:   tools("kcat", kcatProduce+`-l values`),
		target: 1,
	}),
	writing(workload{
		name:   "produce-keyed",
		title:  "produce --key-separator",
		ours:   ours(`moldau produce $OUT -K '\t' keyed`),
		peer:   tools("kcat", kcatProduce+`-K '\t' -l keyed`),
		target: 1,
	}),
	writing(workload{
		name:  "produce-json",
		title: "produce --json",
		ours:  ours(`moldau produce $OUT --json records`),
		peer:  tools("jq, kcat", `jq -r '"\(.key)\t\(.value)"' records | `+kcatProduce+`-K '\t'`),
	}),
	writing(workload{
		name:   "produce-csv",
		title:  "produce --csv",
		ours:   ours(`moldau produce $OUT --csv table.csv`),
		peer:   python("csv", "produce_csv"),
		target: 0.5,
	}),
	writing(workload{
		name:   "produce-json-schema",
		title:  "produce with a JSON schema",
		ours:   ours(`moldau produce $OUT --value-schema json values`),
		peer:   python("fastjsonschema", "produce_json_schema"),
		target: 1,
	}),
	writing(workload{
		name:   "produce-avro",
		title:  "produce with an Avro schema",
		ours:   ours(`moldau produce $OUT --value-schema avro values`),
		peer:   python("fastavro", "produce_avro"),
		target: 0.5,
	}),
	writing(workload{
		name:  "produce-protobuf",
		title: "produce with a Protobuf schema",
		ours:  ours(`moldau produce $OUT --value-schema protobuf values`),
		peer:  side{name: "Moldau's Avro", script: `moldau produce $OUT --value-schema avro values`},
	}),
	writing(workload{
		name:  "pipe",
		title: "pipe that drops a tenth of the records and removes a field",
		ours: ours(`moldau pipe $OUT --topics t --to $OUT --until end ` +
			`--filter '.value.total > 100' --map 'del(.value.email)'`),
		peer:   tools("kcat, jq", kcatConsume+`| jq -c 'select(.total > 100) | del(.email)' | `+kcatProduce),
		target: 0.5,
	}),
	writing(workload{
		name:    "http-produce-1",
		title:   "POST /topics/TOPIC with one record",
		divisor: 100,
		setup:   `echo "{\"records\":[$(head -n 1 records)]}" >body`,
		ours:    ours(curlJSON + `-d @body "$REST/topics/$OUT#[1-$N]" >/dev/null`),
	}),
	writing(workload{
		name:  "http-produce-100",
		title: "the same with 100 records",
		setup: `echo "{\"records\":[$(head -n 100 records | paste -sd ,)]}" >body`,
		ours:  ours(curlJSON + `-d @body "$REST/topics/$OUT#[1-$((N / 100))]" >/dev/null`),
		peer:  tools("kcat", `head -n $((N / 100 * 100)) keyed | `+kcatProduce+`-K '\t'`),
	}),
	writing(workload{
		name:  "http-produce-stream",
		title: "a stream of records to the v3 route",
		setup: `sed 's/.*/{"value":{"type":"JSON","data":&}}/' values >v3
			` + curlJSON + `$REST/v3/clusters | grep -oPm 1 '"cluster_id":"\K[^"]+' >cluster`,
		ours: ours(curlJSON + `-X POST -T - $REST/v3/clusters/$(cat cluster)/topics/$OUT/records <v3 >/dev/null`),
		peer: tools("kcat", kcatProduce+`-l values`),
	}),
	{
		name:    "http-read-10",
		title:   "pages of 10 records, with a backlog",
		divisor: 20,
		before:  smallBatches,
		ours:    ours(readPages("10")),
	},
	{
		name:   "http-read-500",
		title:  "pages of 500 records",
		before: smallBatches,
		ours:   ours(readPages("500")),
		peer:   tools("kcat", `kcat -q -b $BROKER -C -e -t $OUT -J | wc -l`),
	},
	{
		name:    "http-queue-1",
		title:   "receive and acknowledge one job",
		divisor: 200,
		before:  createQueue,
		ours:    side{run: workOverHTTP(1)},
	},
	{
		name:    "http-queue-100",
		title:   "the same with 100 jobs",
		divisor: 10,
		before:  createQueue,
		ours:    side{run: workOverHTTP(100)},
	},
	{
		name:         "http-registry",
		title:        "GET /schemas/ids/1",
		divisor:      100,
		ignoresShape: true,
		ours:         ours(curlJSON + `"$REGISTRY/schemas/ids/1#[1-$N]" >/dev/null && echo $N`),
	},
	{
		name:         "queue-work",
		title:        "queue work -- COMMAND",
		divisor:      200,
		ignoresShape: true,
		before:       createQueue,
		ours:         ours(`moldau queue work $OUT --max $N -- true >/dev/null && echo $N`),
		peer:         tools("xargs", `seq $N | xargs -n 1 true && echo $N`),
	},
	{
		name:         "queue-post",
		title:        "queue work --post",
		divisor:      100,
		ignoresShape: true,
		before:       createQueue,
		count:        `curl -sS $ENDPOINT/$OUT`,
		ours:         ours(`moldau queue work $OUT --max $N -j 8 --post $ENDPOINT/$OUT`),
		peer:         tools("curl", `moldau queue work $OUT --max $N -j 8 -- `+curlJSON+`-d @- $ENDPOINT/$OUT`),
		target:       0.02,
	},
	{
		name:         "pg-append",
		title:        "pg sink into a table without a key, beside COPY",
		usesPostgres: true,
		before:       dropTables + `)"`,
		count:        countRows,
		ours:         ours(sink),
		peer:         copyPeer,
	},
	{
		name:         "pg-upsert",
		title:        "the same with a primary key",
		usesPostgres: true,
		before:       dropTables + `, PRIMARY KEY (id))"`,
		count:        countRows,
		ours:         ours(sink),
		peer:         copyPeer,
	},
	writing(workload{
		name:    "hook",
		title:   "hook with 32 senders; only the receiving process counts",
		divisor: 5,
		ours: side{measure: receiveWebhooks(
			`moldau hook stripe --to $OUT --verify stripe --secret-env STRIPE_SECRET --key .value.id --address $ADDRESS`)},
		peer: side{
			name:    "Python, aiohttp",
			needs:   python("aiohttp", "").needs,
			measure: receiveWebhooks(`"$PYTHON" ../peers.py receive_webhooks`),
		},
		target: 0.2,
	}),
	{
		name:         "run-orders",
		title:        "run on examples/pipeline, for each order; only the workers count",
		divisor:      20,
		ignoresShape: true,
		usesPostgres: true,
		ours:         side{measure: passOrders(oneProcess)},
		peer:         side{name: "seven commands", measure: passOrders(separateProcesses)},
		target:       1,
		memoryTarget: 0.33,
	},
	{
		name:         "run-idle",
		title:        "the same for each second without records",
		divisor:      10_000,
		ignoresShape: true,
		usesPostgres: true,
		ours:         side{measure: stayIdle(oneProcess)},
		limit:        10_000,
	},
	{
		name:         "time-lookup",
		title:        "ListOffsets for a time, in batches of 1 MB",
		divisor:      100,
		ignoresShape: true,
		setup:        `moldau topic create $RUN -c retention.ms=-1; moldau produce $RUN --json --linger 1s timed`,
		ours:         side{run: lookUpTimes},
		peer:         side{name: "Apache Kafka", needs: "type java", usesKafka: true, run: lookUpTimes},
		target:       0.5,
	},
	{
		name:         "version",
		title:        "the start of a command",
		divisor:      2000,
		ignoresShape: true,
		ours:         ours(`for i in $(seq $N); do moldau version >/dev/null; done; echo $N`),
		peer:         tools("kcat", `for i in $(seq $N); do kcat -V >/dev/null; done; echo $N`),
	},
}

// readPages returns a script that reads $N records in pages of that size.
func readPages(size string) string {
	return `S=$((N < ` + size + ` ? N : ` + size + `)); LAST=$((N - 1)); ((LAST < S)) && AT=0 || AT="[0-$LAST:$S]"
		` + curlJSON + `"$REST/topics/$OUT/partitions/0/records?max_records=$S&offset=$AT" >/dev/null && echo $N`
}
