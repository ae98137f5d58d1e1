package worker

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// killDelay is the time between asking a command to stop and killing it. It also limits the wait for
// processes that a command has left behind with its standard input or output.
const killDelay = 3 * time.Second

// runCommand runs the user's command for a delivered record, and stops it with its child processes
// if ctx ends. An error means that it could not be started. If ctx ends before the start, both
// results are nil, so the caller must check ctx before it uses the state.
func (w *worker) runCommand(ctx context.Context, d *delivery) (*os.ProcessState, error) {
	// On Linux, the command is killed when the thread that started it ends, so this goroutine keeps
	// its thread until the command has exited.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(ctx, w.Command[0], w.Command[1:]...)
	cmd.Env = environment(w.Env, w.Queue, d)
	cmd.Stdin = bytes.NewReader(d.Value)
	cmd.Stdout = w.Stdout
	cmd.Stderr = w.Stderr
	cmd.SysProcAttr = processAttributes()
	cmd.Cancel = func() error { return terminate(cmd.Process) }
	cmd.WaitDelay = killDelay
	err := cmd.Run()
	if cmd.ProcessState == nil && ctx.Err() == nil {
		return nil, err
	}
	if cmd.Process != nil && ctx.Err() != nil {
		killRemaining(cmd.Process)
	}
	return cmd.ProcessState, nil
}

const (
	recordPrefix = "MOLDAU_RECORD_"
	// variableBytesMax is within the limits of all systems. A command whose environment exceeded them
	// could not start, so that one record would stop the worker.
	variableBytesMax = 30 << 10
)

// environment returns inherited with the metadata of a record. A null key leaves its variables unset.
// A variable that cannot hold its value is unset too, and listed in MOLDAU_RECORD_OMITTED.
func environment(inherited []string, queue string, d *delivery) []string {
	env := slices.DeleteFunc(slices.Clone(inherited), func(v string) bool { return strings.HasPrefix(v, recordPrefix) })
	env = append(env, "MOLDAU_QUEUE="+queue)
	var omitted []string
	set := func(name, value string) {
		if len(value) > variableBytesMax || !utf8.ValidString(value) || strings.Contains(value, "\x00") {
			omitted = append(omitted, name)
			return
		}
		env = append(env, recordPrefix+name+"="+value)
	}
	set("TOPIC", d.Topic)
	set("PARTITION", strconv.Itoa(int(d.Partition)))
	set("OFFSET", strconv.FormatInt(d.Offset, 10))
	set("TIMESTAMP", strconv.FormatInt(d.Timestamp.UnixMilli(), 10))
	set("ATTEMPT", strconv.Itoa(int(d.attempt)))
	set("HEADERS", encodeHeaders(d.Headers))
	if d.Key != nil {
		set("KEY", string(d.Key))
		set("KEY_BASE64", base64.StdEncoding.EncodeToString(d.Key))
	}
	if d.Value == nil {
		set("NULL_VALUE", "true")
	}
	if len(omitted) > 0 {
		set("OMITTED", strings.Join(omitted, " "))
	}
	return env
}

// encodeHeaders returns a JSON array, because names may repeat. A value that is not text is in
// "valueBase64", and a null one has neither field.
func encodeHeaders(headers []kgo.RecordHeader) string {
	type header struct {
		Key         string  `json:"key"`
		Value       *string `json:"value,omitempty"`
		ValueBase64 []byte  `json:"valueBase64,omitempty"`
	}
	list := make([]header, len(headers))
	for i, h := range headers {
		list[i].Key = h.Key
		if !utf8.Valid(h.Value) {
			list[i].ValueBase64 = h.Value
		} else if h.Value != nil {
			list[i].Value = new(string(h.Value))
		}
	}
	encoded, _ := json.Marshal(list) // cannot fail for this type
	return string(encoded)
}
