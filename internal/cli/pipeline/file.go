// Package pipeline has the command `moldau run`, and reads the workers of a file for it and for `moldau apply`.
//
// The fields of a worker are the flags of its command. This package sets those flags from the file, so that each
// is defined and checked once, and it rewords their errors for the file.
package pipeline

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/hook"
	"github.com/moldau/moldau/internal/cli/pg"
	"github.com/moldau/moldau/internal/cli/pipe"
	"github.com/moldau/moldau/internal/cli/queue"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/connector"
)

// workerFlags are the flags of one kind of worker. After they are set, one of the other methods is called, once.
type workerFlags interface {
	Add(*pflag.FlagSet)
	Needs(name string) (apply.Needs, error)
	Build(c *command.CLI, name string) (connector.Job, error)
}

// triedFlags are those of a worker with expressions.
type triedFlags interface {
	Try(ctx context.Context, c *command.CLI, input string) error
}

func newWorkerFlags(section string) workerFlags {
	switch section {
	case "sources":
		return new(pg.SourceFlags)
	case "hooks":
		return new(hook.Flags)
	case "pipes":
		return new(pipe.Flags)
	case "deliveries":
		return new(queue.WorkFlags)
	}
	return new(pg.SinkFlags)
}

// settings are the fields of the section run, other than its user.
type settings struct {
	port           hook.Port
	metricsAddress string
}

func (s *settings) Add(set *pflag.FlagSet) {
	set.StringVar(&s.metricsAddress, "metrics-address", "",
		"host:port on which to serve /metrics, /status, /readyz and /healthz (default: none)")
	s.port.Add(set)
}

// File has the workers of one or more files.
type File struct {
	workers []worker
	runs    []*apply.Declaration
}

type worker struct {
	*apply.Declaration
	needs apply.Needs
}

// Add is an apply.Sources.Workers.
func (f *File) Add(d *apply.Declaration) (needs apply.Needs, err error) {
	if d.Section == apply.RunSection {
		f.runs = append(f.runs, d)
		s := new(settings)
		return needs, withFields(d, s, s.port.Check)
	}
	flags := newWorkerFlags(d.Section)
	err = withFields(d, flags, func() (err error) {
		needs, err = flags.Needs(d.Name)
		return err
	})
	f.workers = append(f.workers, worker{d, needs})
	return needs, err
}

// IsEmpty reports whether there is no worker.
func (f *File) IsEmpty() bool { return len(f.workers) == 0 }

// load reads only the workers of a file or a directory.
func load(path string, stdin io.Reader) (*File, error) {
	f := new(File)
	_, err := apply.Load(apply.Sources{Paths: []string{path}, Stdin: stdin, Workers: f.Add, OnlyWorkers: true})
	if err == nil && f.IsEmpty() {
		err = errors.New(path + " has no sources, hooks, pipes, deliveries or sinks")
	}
	return f, err
}

// build reads the secrets and the files of expressions anew.
func (w worker) build(c *command.CLI) (job connector.Job, err error) {
	flags := newWorkerFlags(w.Section)
	err = withFields(w.Declaration, flags, func() (err error) {
		job, err = flags.Build(c, w.Name)
		return err
	})
	return job, err
}
