package streams

import (
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// clientLog forwards the Kafka client's warnings, such as unreachable brokers, to a slog.Logger.
// The client repeats a warning while its cause persists, so each message is rate-limited.
type clientLog struct {
	logger *slog.Logger
	mu     struct {
		sync.Mutex
		lastLogged map[string]time.Time
	}
}

// clientLogInterval is the minimum time between two log lines with the same message.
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
		l.mu.lastLogged[msg] = now // bounded: the client has a few dozen distinct messages
	}
	l.mu.Unlock()
	if !throttled {
		l.logger.Warn(msg, keyvals...)
	}
}
