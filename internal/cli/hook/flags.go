package hook

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/hook"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Flags say what a hook accepts and stores.
type Flags struct {
	to, key, timestamp           string
	sender                       webhook.Sender
	secretFiles, secretVariables []string
	headers                      []string
}

// Add defines the flags.
func (f *Flags) Add(set *pflag.FlagSet) {
	set.StringVar(&f.to, "to", "", "topic to write")
	set.Var(command.NewEnumFlag((*string)(&f.sender.Scheme), "", webhook.SchemeNames()...), "verify",
		"how the sender signs; none stores the requests of anybody")
	set.StringArrayVar(&f.secretFiles, "secret-file", nil, "file with the signing secret; repeatable")
	set.StringArrayVar(&f.secretVariables, "secret-env", nil, "environment variable with the same; repeatable")
	set.StringVar(&f.sender.Header, "signature-header", "", "header with the body's HMAC-SHA256, for --verify hmac")
	set.StringVar(&f.key, "key", "", "expression for the key, such as .value.id")
	set.StringVar(&f.timestamp, "timestamp", "", "expression for the timestamp (default: the time of arrival)")
	set.StringSliceVar(&f.headers, "headers", nil, "further headers of the request that the record gets")
}

func (f *Flags) check(name string) (webhook.Shape, error) {
	scheme := f.sender.Scheme
	hasSecret := len(f.secretFiles)+len(f.secretVariables) > 0
	err := cliconnector.CheckName(admin.Hooks, name)
	switch {
	case err != nil:
	case ident.CheckTopicName(f.to) != nil:
		err = command.Usagef("--to needs the name of a topic")
	case scheme == "":
		err = command.Usagef("--verify is required: one of %s", strings.Join(webhook.SchemeNames(), ", "))
	case scheme == webhook.Unsigned && hasSecret:
		err = command.Usagef("--verify none would ignore the secret")
	case scheme != webhook.Unsigned && !hasSecret:
		err = command.Usagef("--verify %s needs --secret-file or --secret-env", scheme)
	case (scheme == webhook.HMAC) != (f.sender.Header != ""):
		err = command.Usagef("--verify hmac and --signature-header need each other")
	}
	if err != nil {
		return webhook.Shape{}, err
	}
	return f.shape()
}

func (f *Flags) shape() (webhook.Shape, error) {
	shape, err := webhook.NewShape(f.key, f.timestamp, slices.Concat(f.headers, f.sender.UsualHeaders()))
	if err == nil {
		return shape, nil
	}
	flag := "headers"
	for _, name := range []string{"key", "timestamp"} {
		if strings.HasPrefix(err.Error(), "invalid expression for the "+name) {
			flag = name
		}
	}
	return shape, command.BlameFlag(flag, command.AsUsageError(err))
}

func (f *Flags) expressions() connector.Expressions {
	return connector.DescribeExpressions("--key", f.key, "--timestamp", f.timestamp)
}

// Needs checks the flags, and reads no secret.
func (f *Flags) Needs(name string) (apply.Needs, error) {
	_, err := f.check(name)
	n := apply.NewNeeds(admin.Hooks, admin.ConnectorHook, name)
	n.Expressions, n.Revision = f.expressions().Text, f.expressions().Revision
	n.Outputs = []apply.Output{{Name: f.to}}
	n.Allow(access.Topic, f.to, access.Write, access.DescribeConfigs)
	return n, err
}

// Try takes the value and the headers of each record of a file for a request, and prints its record.
func (f *Flags) Try(ctx context.Context, c *command.CLI, input string) error {
	shape, err := f.shape()
	if err != nil {
		return err
	}
	return command.TryRecords(ctx, c, input, f.to, func(request *kgo.Record) ([]byte, error) {
		header := http.Header{}
		for _, h := range request.Headers {
			header.Add(h.Key, string(h.Value))
		}
		r, err := shape.Record(ctx, header, append([]byte{}, request.Value...))
		if err != nil {
			return nil, err
		}
		r.Topic, r.Partition = f.to, recordjson.AnyPartition
		return append(new(recordjson.Decoder).Decode(ctx, r).AppendUnwritten(nil), '\n'), nil
	})
}

// Build checks the flags and reads the secrets.
func (f *Flags) Build(c *command.CLI, name string) (connector.Job, error) {
	shape, err := f.check(name)
	if err != nil {
		return connector.Job{}, err
	}
	runner, err := cliconnector.NewRunner(c, admin.Hooks, admin.ConnectorHook, name)
	if err != nil {
		return connector.Job{}, err
	}
	runner.Expressions = f.expressions()
	keys := func() ([][]byte, error) { return f.readKeys(c.Env) }
	h, err := hook.New(runner, hook.Options{Topic: f.to, Sender: f.sender, Keys: keys, Shape: shape})
	if err != nil {
		return connector.Job{}, command.AsUsageError(err)
	}
	return connector.Job{Runner: runner, Run: h.Run, Handler: h}, nil
}

// readKeys returns nil in the place of a key that it cannot read, and the first such error.
func (f *Flags) readKeys(env command.Environ) (keys [][]byte, first error) {
	var secrets []command.Secret
	for _, path := range f.secretFiles {
		secrets = append(secrets, command.Secret{File: path})
	}
	for _, name := range f.secretVariables {
		secrets = append(secrets, command.Secret{Variable: name})
	}
	keys = make([][]byte, len(secrets))
	for i, secret := range secrets {
		text, err := secret.Read(env)
		var key []byte
		if err == nil {
			key, err = f.sender.Key(text)
		}
		if err == nil {
			keys[i] = key
			continue
		}
		which := "the secret"
		if secret.File != "" && len(secrets) > 1 { // its path may be the secret itself, by mistake
			which = fmt.Sprint("the secret in file number ", i+1)
		}
		first = cmp.Or(first, command.BlameFlag("secret-file", fmt.Errorf("%s: %w", which, err)))
	}
	return keys, first
}
