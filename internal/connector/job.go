package connector

import (
	"context"
	"net/http"
)

// Job is a connector that is ready to run, by its own command or beside others.
type Job struct {
	Runner *Runner
	Run    func(context.Context) error
	// Handler serves the requests of a hook, and is nil for the others.
	Handler http.Handler
}
