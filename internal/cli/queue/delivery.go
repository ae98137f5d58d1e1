package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/delivery"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A delivery is `queue work --post` as a worker of `moldau run`.

// Needs checks the flags of a delivery, and reads no secret.
func (f *WorkFlags) Needs(name string) (apply.Needs, error) {
	e, err := f.endpoint.check()
	topics := f.options.Topics
	isCredential := func(line string) bool {
		header, _, _ := strings.Cut(line, ":")
		return webhook.MayBeCredential(header)
	}
	err = cmp.Or(err, f.check(), cliconnector.CheckName(admin.Deliveries, name))
	switch {
	case err != nil:
	case slices.ContainsFunc(f.endpoint.headers, func(line string) bool { return strings.HasPrefix(line, "@") }):
		err = command.Usagef("--header takes a file as {file: PATH}")
	case len(topics) > 1 || (len(topics) == 1 && ident.CheckTopicName(topics[0]) != nil):
		err = command.Usagef("--topic needs the name of one topic")
	case e.Address != nil && e.Address.HasLogin():
		err = command.Usagef("--post has a login, so it must be {file: PATH} or {env: NAME}")
	case slices.ContainsFunc(f.endpoint.headers, isCredential):
		err = command.Usagef("--header has a credential, whose value must be {file: PATH} or {env: NAME}")
	}
	n := apply.NewNeeds(admin.Deliveries, admin.ConnectorDelivery, name)
	n.Expressions, n.Revision = f.expressions().Text, f.expressions().Revision
	n.ConsumesQueue = true
	n.Inputs = topics
	n.Allow(access.Group, name, access.Read, access.DescribeConfigs)
	return n, err
}

// expressions leaves out those of a URL that is a secret, which `moldau apply` does not read.
func (f *WorkFlags) expressions() connector.Expressions {
	inURL := ""
	if e, err := f.endpoint.check(); err == nil && e.Address != nil {
		inURL = strings.Join(e.Address.Expressions(), ", ")
	}
	return connector.DescribeExpressions("--post", inURL, "--idempotency-key", f.endpoint.idempotencyKey)
}

// Build checks the flags of a delivery, and reads its secrets.
func (f *WorkFlags) Build(c *command.CLI, name string) (_ connector.Job, err error) {
	if f.options.Post, err = f.endpoint.parse(c.Env); err != nil {
		return connector.Job{}, err
	}
	runner, err := cliconnector.NewRunner(c, admin.Deliveries, admin.ConnectorDelivery, name)
	if err != nil {
		return connector.Job{}, err
	}
	runner.Expressions = f.expressions()
	f.complete(c, name)
	f.options.Connect = connectWorker(c, kgo.ClientID(runner.ID()))
	return connector.Job{Runner: runner, Run: delivery.New(runner, f.options).Run}, nil
}

// Try prints the request for each record of a file. It reads no secret.
func (f *WorkFlags) Try(ctx context.Context, c *command.CLI, input string) error {
	e, err := f.endpoint.check()
	if err != nil {
		return err
	}
	if e.Address == nil {
		return command.Usagef("--post names a secret, which a trial would print")
	}
	topic := cmp.Or(append(f.options.Topics, "input")...)
	return command.TryRecords(ctx, c, input, topic, func(r *kgo.Record) ([]byte, error) {
		if e.Skips(r) {
			return nil, nil
		}
		request, err := e.NewRequest(ctx, r, 1 /* attempt */)
		if err != nil {
			return nil, err
		}
		var line strings.Builder
		encoder := json.NewEncoder(&line)
		encoder.SetEscapeHTML(false)
		err = encoder.Encode(struct {
			Method         string `json:"method"`
			URL            string `json:"url"`
			IdempotencyKey string `json:"idempotencyKey"`
		}{request.Method, request.URL.String(), request.Header.Get("Idempotency-Key")})
		return []byte(line.String()), err
	})
}
