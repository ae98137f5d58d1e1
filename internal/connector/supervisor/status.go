package supervisor

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/moldau/moldau/internal/client/admin"
)

// workerState has no error, because the port has no login.
type workerState struct {
	Kind      admin.ConnectorKind  `json:"kind"`
	Name      string               `json:"name"`
	State     admin.ConnectorState `json:"state"`
	IsWorking bool                 `json:"working"`
}

func (w *worker) state() workerState {
	runner := w.job.Load().Runner
	s := workerState{Kind: runner.Kind, Name: runner.Name, State: admin.ConnectorStopped}
	if !w.isStopped.Load() {
		s.State, s.IsWorking = runner.State()
	}
	return s
}

func (s *Supervisor) routes() *http.ServeMux {
	routes := http.NewServeMux()
	routes.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	routes.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if !s.isReady() {
			http.Error(w, "the hooks cannot store requests", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	routes.HandleFunc("GET /status", s.serveStatus)
	return routes
}

// isReady says whether the process should get webhooks. One hook that fails must not cut off the others.
func (s *Supervisor) isReady() bool {
	hasWorkingHook := s.Hooks == nil
	for _, w := range s.workers {
		if state := w.state(); state.Kind == admin.ConnectorHook {
			if state.State == admin.ConnectorStarting && !w.job.Load().Runner.IsRestart {
				return false
			}
			hasWorkingHook = hasWorkingHook || state.IsWorking
		}
	}
	return hasWorkingHook && !s.isStopping.Load()
}

func (s *Supervisor) serveStatus(w http.ResponseWriter, _ *http.Request) {
	status := http.StatusOK
	var states []workerState
	for _, worker := range s.workers {
		states = append(states, worker.state())
		if !states[len(states)-1].IsWorking {
			status = http.StatusServiceUnavailable
		}
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(states) // an error means that the client has gone
}
