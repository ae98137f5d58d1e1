// Package records has the commands that write and read records: produce, consume and bench.
package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/partitioning"
)

// produceOptions are the flags of `produce`.
type produceOptions struct {
	input         inputOptions
	partitioner   string
	compression   string
	acks          string
	linger        time.Duration
	maxBatchBytes int32
	autoCreate    bool
	skip          int64
	dryRun        bool
}

// NewProduce returns the command `moldau produce`.
func NewProduce(c *command.CLI) *cobra.Command {
	var o produceOptions
	cmd := &cobra.Command{
		Use:   "produce TOPIC [FILE...]",
		Short: "Produce records from files or standard input",
		Long: `Produce one record per line, read from files or from standard input (no FILE, or -).
With --value-format json or --value-schema, each JSON value is a record, and may span
several lines, unless --key-separator or --tombstone is given.

` + importHelp + `

With --json, each line is an object with the optional fields key, value, headers,
partition and timestamp. A value that is not a string is produced as its JSON
text. The output of 'moldau consume -o json' is valid input. To produce lines
that are themselves JSON values, omit --json. --partition overrides the partition
of a line; use -p -1 to copy records to a topic with another number of partitions.

Clients hash keys differently: Java uses murmur2, librdkafka crc32 and Sarama
fnv1a. By default the command uses the hash that the topic's latest keys fit, also
if partitions were added since, or murmur2 if they fit none clearly or it may not
read them. If the brokers do not return enough keys within --timeout, it fails
instead of guessing.

` + encodingHelp + `

The command stops at the first record that fails, and reports its line and the --skip
with which to continue. --dry-run checks all records and writes none. On exit the command
prints the number of acknowledged records. Unless --timeout is given, it waits 40s for an
acknowledgement, which outlasts the failure of a host.`,
		Example: `  echo 'hello' | moldau produce orders
  moldau produce pageviews access.log --compression zstd
  moldau produce users --key-separator : users.txt -H origin=import
  moldau produce sales 2026-*.csv.gz --csv --key-from .value.customer --dry-run
  echo '{"id":7,"total":9.50}' | moldau produce orders --value-schema latest
  echo '{"key":"7","value":{"total":9.5},"headers":{"v":"1"}}' | moldau produce orders --json`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: completeProduce(c),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.skip < 0 {
				return command.Usagef("--skip must be at least 0")
			}
			o.input.hasKey = cmd.Flags().Changed("key")
			o.input.hasPartition = cmd.Flags().Changed("partition")
			return produce(c, cmd, o, args[0], args[1:])
		},
	}
	f := cmd.Flags()
	o.input.register(cmd)
	f.Var(command.NewEnumFlag(&o.partitioner, "auto", "auto", "murmur2", "crc32", "fnv1a", "fnv1amasked"),
		"partitioner",
		"hash that chooses the partition of a key")
	f.VarP(command.NewEnumFlag(&o.compression, "none", command.CompressionNames()...), "compression",
		"z", "compression codec")
	f.Var(command.NewEnumFlag(&o.acks, "all", "all", "1", "0"), "acks",
		"required acknowledgements: all in-sync replicas, the leader (1) or none (0)")
	f.DurationVar(&o.linger, "linger", 5*time.Millisecond, "time to wait for more records before sending a batch")
	f.Int32Var(&o.maxBatchBytes, "max-message-bytes", 1<<20,
		"maximum size of a batch, and therefore of a record, in bytes")
	command.AcceptSizeUnits(f.Lookup("max-message-bytes"))
	f.BoolVar(&o.autoCreate, "auto-create", false, "allow the broker to create the topic if it does not exist")
	f.Int64Var(&o.skip, "skip", 0, "leave out this many records at the start of the input")
	f.BoolVar(&o.dryRun, "dry-run", false, "check the input and show its first records, without writing")
	return cmd
}

func completeProduce(c *command.CLI) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 {
			return c.CompleteTopics(cmd, args, word)
		}
		return nil, cobra.ShellCompDirectiveDefault // files
	}
}

// acksOptions are the client options for an acks flag. Only acks=all can be idempotent (KIP-98).
func acksOptions(acks string) []kgo.Opt {
	switch acks {
	case "1":
		return []kgo.Opt{kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite()}
	case "0":
		return []kgo.Opt{kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite()}
	}
	return []kgo.Opt{kgo.RequiredAcks(kgo.AllISRAcks())}
}

// A request to a silent host fails after produceRequestTimeout plus responseGraceMax. Unless --timeout is
// given, the wait for an acknowledgement has room for that and for a retry at the next leader. A shorter grace
// would also limit how long a slow link may take to send a request.
const (
	produceRequestTimeout = 5 * time.Second
	defaultStallTimeout   = 40 * time.Second
)

// choosePartitioner returns the named hash, or else the one that the topic's keys fit.
func choosePartitioner(ctx context.Context, cl *command.Client, topic, name string) (partitioning.Hash, error) {
	if hash, ok := partitioning.ParseHash(name); ok {
		return hash, nil
	}
	hash, err := cl.Admin.DetectPartitioner(ctx, topic)
	if errors.Is(err, admin.ErrUnknownPartitioner) {
		return hash, &admin.Error{
			Message: err.Error(),
			Hint:    "name their hash with --partitioner: murmur2 for Java and franz-go, or crc32 for librdkafka",
		}
	}
	return hash, err
}

func produce(c *command.CLI, cmd *cobra.Command, o produceOptions, topic string, files []string) error {
	ctx := cmd.Context()
	command.TuneGCForRecords(ctx, c)
	input, err := newRecordInput(o.input, &recordjson.Encoder{Topic: topic, Schemas: c.Schemas(ctx)})
	if err != nil {
		return err
	}
	source := &recordSource{input: input, stdin: c.Stdin, files: files, skip: o.skip, topic: topic}
	cl, err := c.Connect(ctx, o.clientOptions(source)...)
	if err != nil {
		return err
	}
	defer cl.Close()
	source.keyHash = sync.OnceValues(func() (partitioning.Hash, error) {
		return choosePartitioner(ctx, cl, topic, o.partitioner)
	})
	if err := o.learnTopic(ctx, cl.Admin, source); err != nil {
		return err
	}
	source.charset = input.charset
	if source.split, err = input.splitter(ctx, textBytesMax(o.maxBatchBytes), c.Stderr); err != nil {
		return err
	}
	if o.input.json && !o.input.hasPartition {
		source.warnings = c.Stderr // warns if a line names a partition other than that of its key
	}
	if len(files) == 0 && command.IsTerminal(c.Stdin) {
		fmt.Fprintf(c.Stderr, "reading one record per line; press %s to finish\n", endOfInputKeys())
	}
	if o.dryRun {
		return explainProduceError(ctx, cl.Admin, topic, checkInput(ctx, c, source))
	}
	stallTimeout := defaultStallTimeout
	if cmd.Flags().Changed("timeout") {
		stallTimeout = c.Timeout
	}
	p := newLineProducer(cl.Client, source, command.NewProgress(c.Stderr))
	err = explainProduceError(ctx, cl.Admin, topic, p.run(ctx, stallTimeout))
	summary := p.summary()
	err = summary.addContinuation(err)
	if c.Output == "json" {
		return errors.Join(err, json.NewEncoder(c.Stdout).Encode(summary))
	}
	fmt.Fprintln(c.Stderr, summary)
	return err
}

// clientOptions refers to the fields of source, which are set before the first record is produced.
func (o *produceOptions) clientOptions(source *recordSource) []kgo.Opt {
	byKey := kgo.StickyKeyPartitioner(func(key []byte, n int) int {
		hash, _ := source.keyHash() // after an error, no record with a key is produced
		return int(hash.Partition(key, int32(n)))
	})
	source.batchBytesMax.Store(o.maxBatchBytes)
	const leastBatchBytes = 512 // that the client accepts
	opts := append(acksOptions(o.acks),
		kgo.DefaultProduceTopic(source.topic),
		kgo.ProducerBatchCompression(command.CompressionCodec(o.compression)),
		kgo.ProduceRequestTimeout(produceRequestTimeout),
		kgo.ProducerLinger(o.linger),
		kgo.ProducerBatchMaxBytesFn(func(string) int32 { return max(source.batchBytesMax.Load(), leastBatchBytes) }),
		kgo.MaxBufferedBytes(64<<20),
		kgo.AllowIdempotentProduceCancellation(), // safe: nothing is produced after a cancellation
		kgo.RecordPartitioner(explicitPartitioner{byKey}),
	)
	if o.autoCreate {
		opts = append(opts, kgo.AllowAutoTopicCreation())
	}
	return opts
}

// learnTopic gives source the partitions and the rules of its topic.
func (o *produceOptions) learnTopic(ctx context.Context, cl *admin.Client, source *recordSource) error {
	details, err := cl.TopicDetails(kadm.WithAuthorizedOps(ctx), source.topic)
	if o.autoCreate && errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil
	}
	if err != nil {
		return withCreateTopicHint(err, source.topic)
	}
	source.partitions = int32(len(details[source.topic].Partitions))
	source.rules = cl.RecordRules(ctx, details[source.topic])
	limit := source.rules.BatchBytesMax
	if o.compression == "none" && 0 < limit && limit < int(o.maxBatchBytes) {
		source.batchBytesMax.Store(int32(limit))
	}
	return nil
}

// endOfInputKeys returns what ends the input in a terminal.
func endOfInputKeys() string {
	if runtime.GOOS == "windows" {
		return "Ctrl-Z and Enter"
	}
	return "Ctrl-D"
}

// explainProduceError adds the cause or a hint to err, which may be nil.
func explainProduceError(ctx context.Context, cl *admin.Client, topic string, err error) error {
	// The client drops the broker's message for INVALID_RECORD, so this adds what the topic
	// requires.
	err = cl.ExplainInvalidRecord(ctx, topic, err)
	// errStalled means that no record was acknowledged within --timeout.
	if hinted, ok := errors.AsType[*admin.Error](err); ok && errors.Is(err, errStalled) {
		if reason := cl.ExplainStalledWrites(ctx, topic); reason != nil {
			hinted.Hint = fmt.Sprintf("%v; see: moldau cluster health", reason)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		hint := "the arguments after the topic are files; for one record, run: echo VALUE | moldau produce " +
			humanize.ShellWord(topic)
		err = &admin.Error{Message: err.Error(), Hint: hint, Err: err}
	}
	return err
}

// withCreateTopicHint replaces the hint of an unknown-topic error with how to create the topic.
func withCreateTopicHint(err error, topic string) error {
	var hinted *admin.Error
	if errors.As(err, &hinted) && errors.Is(err, kerr.UnknownTopicOrPartition) {
		hinted.Hint = "if it was deleted, see 'moldau topic list --deleted'; " +
			"otherwise create it with: moldau topic create " + humanize.ShellWord(topic) + ", or use --auto-create; " +
			"if a file declares it, run 'moldau apply' instead"
	}
	return err
}

// explicitPartitioner uses a record's own partition if it is set, and the fallback partitioner
// otherwise.
type explicitPartitioner struct{ fallback kgo.Partitioner }

func (p explicitPartitioner) ForTopic(topic string) kgo.TopicPartitioner {
	return &explicitTopicPartitioner{fallback: p.fallback.ForTopic(topic)}
}

type explicitTopicPartitioner struct {
	fallback kgo.TopicPartitioner
	// lastUnassigned is the latest record that came without a partition. If it would start a new
	// batch, the client asks again, and by then has stored the first choice in the record.
	lastUnassigned *kgo.Record
}

func (p *explicitTopicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	return r.Partition != anyPartition || p.fallback.RequiresConsistency(r)
}

func (p *explicitTopicPartitioner) Partition(r *kgo.Record, n int) int {
	if r.Partition != anyPartition && r != p.lastUnassigned {
		return int(r.Partition)
	}
	p.lastUnassigned = r
	return p.fallback.Partition(r, n)
}

// OnNewBatch lets the sticky partitioner switch partitions for records without a key.
func (p *explicitTopicPartitioner) OnNewBatch() {
	if fallback, ok := p.fallback.(kgo.TopicPartitionerOnNewBatch); ok {
		fallback.OnNewBatch()
	}
}
