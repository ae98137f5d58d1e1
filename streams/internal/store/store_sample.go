package store

import "fmt"

// A store verifies its first writes, and then one in sampleInterval.
const (
	initialSamples = 16
	sampleInterval = 4096
)

// SampleWrite reports whether the value that is being written should be decoded and compared.
func (s *Store) SampleWrite() bool {
	s.writes++
	return s.manager.config.VerifySerdes || s.writes <= initialSamples || s.writes%sampleInterval == 0
}

// ReportLoss handles a value that did not survive a round trip through the store's serde. With
// Config.VerifySerdes it returns an error. Otherwise it logs a warning, once per store: the
// comparison cannot know whether the lost data matters, so it must not stop an application.
func (s *Store) ReportLoss(cause error) error {
	msg := fmt.Sprintf("the serde of store %s loses data, so results will change after a restart", s.spec.Name)
	if s.manager.config.VerifySerdes {
		return fmt.Errorf("%s: %w", msg, cause)
	}
	s.Warn(msg, cause)
	return nil
}

// Warn logs msg, unless the instance has logged it before.
func (s *Store) Warn(msg string, cause error) {
	if _, logged := s.manager.warned.LoadOrStore(msg, true); !logged {
		s.manager.config.Logger.Warn(msg, "store", s.spec.Name, "err", cause)
	}
}
