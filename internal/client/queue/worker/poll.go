package worker

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// A runner fetches one record at a time and runs the user's command for it. It has a share
	// session with each leader, but asks one broker at a time, so that it locks only one record.
	// Its wait is therefore short, unless other idle runners cover the other brokers meanwhile.
	fetchWaitPerIdleRunner = 50 * time.Millisecond
	fetchWaitMax           = 500 * time.Millisecond
	// leadersMaxAge limits the time until a runner notices added partitions.
	leadersMaxAge = 5 * time.Second
	retryBackoff  = 250 * time.Millisecond
)

// poll returns the next record, or nil once the worker stops. It fails if waiting cannot help.
//
// It asks the brokers in turn, and lets them wait only after none has had a record. A broker without
// records then costs one round trip.
func (r *runner) poll() (*delivery, error) {
	for asked := 0; r.polling.Err() == nil; asked++ {
		if time.Now().After(r.refreshAt) { // the leaders are due to be looked up again
			if err := r.retryUnlessFatal(r.findLeaders(r.polling)); err != nil {
				return nil, err
			}
		}
		s := r.nextSession()
		if s == nil {
			_ = env.Sleep(r.polling, env.RealClock{}, r.fetchWait()) // the loop notices the end of the context
			continue
		}
		wait := time.Duration(0)
		if asked >= len(r.sessions) {
			if text := r.health.refusal(); text != "" && r.runningCommands() == 0 {
				return nil, wrongSettings(outcome{meaning: isRefused, text: text})
			}
			wait = r.fetchWait()
		}
		d, err := r.fetchFrom(s, wait)
		if d != nil && time.Now().After(d.lockExpiry) { // another consumer may have the record by now
			r.closeSession(s)
			d = nil
		}
		if d != nil || err != nil {
			return d, err
		}
	}
	return nil, nil
}

func (r *runner) fetchWait() time.Duration {
	if len(r.sessions) == 1 && r.sessions[0].isOpen() { // no other broker waits for its turn
		return fetchWaitMax
	}
	idleRunners := r.Concurrency - r.runningCommands()
	return min(time.Duration(idleRunners)*fetchWaitPerIdleRunner, fetchWaitMax)
}

func (r *runner) fetchFrom(s *session, wait time.Duration) (*delivery, error) {
	sent := time.Now()
	d, err := s.fetch(wait)
	if isSessionLost(err) { // the next fetch opens a new one
		return nil, nil
	}
	if err != nil && !s.isOpen() {
		// Waiting four times as long as the fetch took gives a broker that hangs at most a fifth of
		// the runner's time.
		s.retryAt = time.Now().Add(max(retryBackoff, 4*time.Since(sent)))
	}
	return d, r.retryUnlessFatal(err)
}

// nextSession returns nil if all sessions have just failed.
func (r *runner) nextSession() *session {
	for range r.sessions {
		r.turn = (r.turn + 1) % len(r.sessions)
		if s := r.sessions[r.turn]; time.Now().After(s.retryAt) {
			return s
		}
	}
	return nil
}

// retryUnlessFatal returns err if it is fatal. Otherwise the runner soon looks for new leaders.
func (r *runner) retryUnlessFatal(err error) error {
	if err == nil {
		return nil
	}
	if time.Until(r.refreshAt) > retryBackoff {
		r.refreshAt = time.Now().Add(retryBackoff)
	}
	return r.warnUnlessFatal(err)
}

// findLeaders gives the runner a session for each leader. The error may be that of one topic, and the
// others are then still consumed.
func (r *runner) findLeaders(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	details, err := admin.NewClient(r.client).TopicDetails(ctx, r.Topics...)
	r.refreshAt = time.Now().Add(leadersMaxAge)
	if details == nil {
		return err
	}
	led := map[int32][]partition{}
	for _, topic := range details.Sorted() {
		for _, p := range topic.Partitions.Sorted() {
			if p.Leader < 0 {
				err = admin.TranslateFor(kerr.LeaderNotAvailable, topic.Topic)
				continue
			}
			led[p.Leader] = append(led[p.Leader], partition{topic: topic.Topic, topicID: topic.ID, index: p.Partition})
		}
	}
	var sessions []*session
	for _, broker := range slices.Sorted(maps.Keys(led)) {
		// known also keeps the sessions of former leaders.
		s := r.known[broker]
		if s == nil {
			s = newSession(r.client, broker, r.Queue, r.member)
			r.known[broker] = s
		}
		if !slices.Equal(s.partitions, led[broker]) {
			s.partitions = led[broker]
			s.epoch = 0 // the next fetch opens a new session, with these partitions
		}
		sessions = append(sessions, s)
	}
	r.sessions = sessions
	return err
}

func isFatal(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	return slices.Contains([]*kerr.Error{
		kerr.GroupAuthorizationFailed,
		kerr.TopicAuthorizationFailed,
		kerr.SaslAuthenticationFailed,
		kerr.GroupMaxSizeReached,
		kerr.UnsupportedVersion,
	}, code)
}
