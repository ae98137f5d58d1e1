package serve

import (
	"context"
	"sync"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/pipeline"
)

// devPipeline runs the workers of a local cluster's startup file. They end before the brokers do.
type devPipeline struct {
	process *pipeline.Process // nil without workers
	stop    context.Context   // ends when they are to end
	running sync.Mutex        // is held while they run
}

// prepareDevPipeline takes the address of a broker. path may be empty.
func prepareDevPipeline(c *command.CLI, path, address string) (_ *devPipeline, err error) {
	p := new(devPipeline)
	if path != "" {
		local := c.ForSourceCluster(command.SourceFlags{Bootstrap: []string{address}})
		p.process, err = pipeline.Prepare(local, path)
	}
	return p, err
}

// delayEnd returns the context for the brokers, which ends once ctx and the workers have.
func (p *devPipeline) delayEnd(ctx context.Context) context.Context {
	if p.process == nil {
		return ctx
	}
	p.stop = ctx
	delayed, end := context.WithCancelCause(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		p.running.Lock()
		defer p.running.Unlock()
		end(context.Cause(ctx))
	})
	return delayed
}

// run takes the context of the brokers, which also ends if one of them fails.
func (p *devPipeline) run(ctx context.Context) error {
	if p.process == nil {
		return nil
	}
	p.running.Lock()
	defer p.running.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.stop, cancel)()
	return p.process.Run(ctx)
}

func (p *devPipeline) close() {
	if p.process != nil {
		p.process.Close()
	}
}
