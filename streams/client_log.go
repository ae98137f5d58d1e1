package streams

import (
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// clientLog tells a person what connections complain of, such as that no broker answers. The same complaint comes again and again while it
// lasts, and is told now and then.
type clientLog struct {
	logger *slog.Logger
	mu     struct {
		sync.Mutex
		lastLogged map[string]time.Time
	}
}

// clientLogInterval is how often the same complaint is told.
const clientLogInterval = 30 * time.Second

func newClientLog(logger *slog.Logger) *clientLog {
	l := &clientLog{logger: logger}
	l.mu.lastLogged = make(map[string]time.Time)
	return l
}

func (l *clientLog) Level() kgo.LogLevel { return kgo.LogLevelWarn }

func (l *clientLog) Log(_ kgo.LogLevel, msg string, keyvals ...any) {
	l.mu.Lock()
	now := time.Now()
	throttled := now.Sub(l.mu.lastLogged[msg]) < clientLogInterval
	if !throttled {
		l.mu.lastLogged[msg] = now // there are a few dozen at most: the client's own texts
	}
	l.mu.Unlock()
	if !throttled {
		l.logger.Warn(msg, keyvals...)
	}
}
