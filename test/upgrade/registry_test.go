package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moldau/moldau/test/freeport"
	"github.com/moldau/moldau/test/subject"
)

// newRegistryConfig returns the config with which an upgraded node serves the schema registry.
func (c *rollingCluster) newRegistryConfig() string {
	ports, err := freeport.Reserve(1)
	c.check(err)
	address := fmt.Sprint("127.0.0.1:", ports[0])
	c.registries = append(c.registries, "http://"+address)
	return "moldau.schema.registry.listener=" + address
}

// registerSchema runs `moldau schema register` against one registry.
func (c *rollingCluster) registerSchema(url string) (stdout string, err error) {
	path := filepath.Join(c.t.TempDir(), "count.avsc")
	c.check(os.WriteFile(path, []byte(`"long"`), 0o600))
	stdout, stderr, code := subject.RunCommand(c.t, "schema", "register", "counts-value", path,
		"--registry", url, "--timeout", "1s")
	if code != 0 {
		return stdout, errors.New(stderr)
	}
	return stdout, nil
}

// expectSchemasRefused checks that no upgraded node writes records that the previous build cannot replay.
func (c *rollingCluster) expectSchemasRefused() {
	c.t.Helper()
	for _, url := range c.registries {
		c.await("the refusal of a schema", func(context.Context) error {
			_, err := c.registerSchema(url)
			if err == nil {
				c.t.Fatalf("%s has accepted a schema", url)
			}
			if !strings.Contains(err.Error(), "release without the schema registry") {
				return err
			}
			return nil
		})
	}
}

// expectSchemasWork checks that the upgrade of the last node has enabled the registry.
func (c *rollingCluster) expectSchemasWork() {
	c.t.Helper()
	for _, url := range c.registries {
		var got string
		c.await("a schema", func(context.Context) (err error) {
			got, err = c.registerSchema(url)
			return err
		})
		if !strings.Contains(got, "version 1 of subject counts-value") {
			c.t.Errorf("%s answers: %s", url, got)
		}
	}
}
