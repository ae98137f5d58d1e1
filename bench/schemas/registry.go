package schemas

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const (
	registryMedia = "application/vnd.schemaregistry.v1+json"
	lookupClients = 16
)

// registry is a running schema registry.
type registry struct {
	*subject.Process
	address string // host:port
	prefix  string // of the paths of the Confluent-compatible API
}

// avroSchema returns a record of ten fields, whose name and first field depend on n.
func avroSchema(n int) string {
	fields := []string{fmt.Sprintf(`{"name":"id%d","type":"long"}`, n)}
	for i := range 9 {
		fields = append(fields, fmt.Sprintf(`{"name":"field%d","type":["null","string"],"default":null}`, i))
	}
	const format = `{"type":"record","name":"Event%d","namespace":"bench","fields":[%s]}`
	return fmt.Sprintf(format, n, strings.Join(fields, ","))
}

func (r registry) register(c *connection, subjectName, schema string) (id uint32, err error) {
	body, err := json.Marshal(map[string]string{"schema": schema})
	if err != nil {
		return 0, err
	}
	var text bytes.Buffer
	path := r.prefix + "/subjects/" + subjectName + "/versions"
	if err := c.exchange(newRequest("POST", path, registryMedia, body), &text); err != nil {
		return 0, err
	}
	var registered struct{ ID uint32 }
	err = json.Unmarshal(text.Bytes(), &registered)
	return registered.ID, err
}

// await waits until the registry responds, and returns a connection to it.
func (r registry) await(ctx context.Context) (c *connection, err error) {
	err = subject.Retry(ctx, func() error {
		if c, err = connect(r.address); err != nil {
			return err
		}
		if err = c.exchange(newRequest("GET", r.prefix+"/subjects", registryMedia, nil), io.Discard); err != nil {
			_ = c.Close() // the next attempt has a new one
		}
		return err
	})
	return c, err
}

type registryResult struct{ lookups, mebibytes float64 }

// measureRegistry registers schemas and measures the rate of lookups by ID. It then reads the
// memory of the whole process.
func (s *session) measureRegistry(ctx context.Context, r registry, warmup time.Duration) (registryResult, error) {
	c, err := r.await(ctx)
	if err != nil {
		return registryResult{}, err
	}
	defer func() { _ = c.Close() }() // a request may replace the connection in c
	lookups := make([][]byte, s.schemas)
	for n, i := range rand.Perm(s.schemas) { // the lookups are in another order than the registrations
		id, err := r.register(c, fmt.Sprintf("topic%d-value", n), avroSchema(n))
		if err != nil {
			return registryResult{}, err
		}
		lookups[i] = newRequest("GET", fmt.Sprint(r.prefix, "/schemas/ids/", id), registryMedia, nil)
	}
	if _, err := repeat(ctx, r.address, lookupClients, warmup, lookups); err != nil {
		return registryResult{}, err
	}
	var rates []float64
	for range s.Reps {
		rate, err := repeat(ctx, r.address, lookupClients, s.duration, lookups)
		if err != nil {
			return registryResult{}, err
		}
		rates = append(rates, rate)
	}
	memory, err := r.Memory()
	return registryResult{subject.Median(rates), mebibytes(memory)}, err
}

func (s *session) compareRegistries(ctx context.Context) error {
	n, err := s.startNode(ctx)
	if err != nil {
		return err
	}
	idle, memoryErr := n.Memory()
	ours, err := s.measureRegistry(ctx, registry{Process: &n.Process, address: n.registry}, time.Second /* warmup */)
	n.close()
	if err := errors.Join(err, memoryErr); err != nil {
		return err
	}
	apicurio, err := s.startApicurio(ctx)
	if err != nil {
		return err
	}
	defer apicurio.Kill()
	theirs, err := s.measureRegistry(ctx, apicurio, s.warmup)
	if err != nil {
		return fmt.Errorf("measure Apicurio: %w", err)
	}
	s.metrics.Add("lookups by ID, Moldau", ours.lookups, "per second")
	s.metrics.Add("lookups by ID, Apicurio", theirs.lookups, "per second")
	s.metrics.AtLeast(lookupRatioMin, "lookups by ID, ratio", ours.lookups/theirs.lookups, "x")
	memory := fmt.Sprintf("memory with %d schemas, ", s.schemas)
	s.metrics.Add(memory+"the whole Moldau broker", ours.mebibytes, "MiB")
	added := ours.mebibytes - mebibytes(idle)
	s.metrics.Add(memory+"added to an idle broker", added, "MiB")
	s.metrics.Add(memory+"Apicurio", theirs.mebibytes, "MiB")
	s.metrics.AtMost(memoryRatioMax, memory+"ratio of the whole", ours.mebibytes/theirs.mebibytes, "x")
	s.metrics.AtMost(memoryRatioMax, memory+"ratio of the added", added/theirs.mebibytes, "x")
	return nil
}

// startApicurio starts Apicurio Registry with its in-memory storage.
func (s *session) startApicurio(ctx context.Context) (registry, error) {
	installer, err := subject.Build(filepath.Join(s.dir, "apicurio"), "test" /* module */, "./support/peers/apicurio")
	if err != nil {
		return registry{}, err
	}
	install := exec.CommandContext(ctx, installer)
	install.Stderr = s.progress
	jar, err := install.Output()
	if err != nil {
		return registry{}, err
	}
	ports, err := subject.FreePorts(1)
	if err != nil {
		return registry{}, err
	}
	command := exec.Command("java", "-Xmx400m", "-Dquarkus.http.host=127.0.0.1", "-Dquarkus.http.port="+ports[0],
		"-Dquarkus.log.level=WARN", "-jar", strings.TrimSpace(string(jar)))
	command.Dir = s.dir
	process, err := subject.Run(command)
	return registry{Process: process, address: "127.0.0.1:" + ports[0], prefix: "/apis/ccompat/v6"}, err
}
