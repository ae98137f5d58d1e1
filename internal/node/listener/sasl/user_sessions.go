package sasl

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
)

// closeDelay is the time from the deletion of a user until its idle connections are closed. A user
// that deletes itself still gets the response. No further request is served meanwhile.
const closeDelay = time.Second

// userSessions holds the open connections that have logged in with a stored password, by user.
type userSessions struct {
	mu struct {
		sync.Mutex
		byUser map[string]*sessionSet
	}
}

// sessionSet holds the connections of one user. A user that is deleted and created again has a new one.
type sessionSet struct {
	isDeleted atomic.Bool
	closers   map[*session]func(cause error) // guarded by userSessions.mu until isDeleted is set
}

func userDeletedError(user string) error { return fmt.Errorf("the user %.100q was deleted", user) }

// watchUser makes the deletion of the session's user end the connection of c.
func (s *session) watchUser(c *server.Call) {
	user := s.user
	sessions := &s.auth.sessions
	set := sessions.add(user, s, c.Closer())
	s.ofUser = set
	c.OnClose(func() { sessions.remove(user, set, s) })
	// EndDeletedUsers may have run between the check of the password and now.
	if im := s.auth.opt.CurrentImage(); !im.HasScramUser(user) {
		s.auth.EndDeletedUsers()
	}
}

func (u *userSessions) add(user string, s *session, closer func(error)) *sessionSet {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.mu.byUser == nil {
		u.mu.byUser = map[string]*sessionSet{}
	}
	set := u.mu.byUser[user]
	if set == nil {
		set = &sessionSet{closers: map[*session]func(error){}}
		u.mu.byUser[user] = set
	}
	set.closers[s] = closer
	return set
}

func (u *userSessions) remove(user string, set *sessionSet, s *session) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if set.isDeleted.Load() {
		return
	}
	delete(set.closers, s)
	if len(set.closers) == 0 {
		delete(u.mu.byUser, user)
	}
}

// takeDeleted marks and removes the sets of the users that the current metadata lacks. It gets that
// under the lock, so that the metadata is no older than any login in the sets.
func (u *userSessions) takeDeleted(current func() *metadata.Image) map[string]*sessionSet {
	u.mu.Lock()
	defer u.mu.Unlock()
	im := current() // not nil if there are sets, because a stored password needs current metadata
	deleted := map[string]*sessionSet{}
	for user, set := range u.mu.byUser { // order does not matter: users are independent
		if !im.HasScramUser(user) {
			set.isDeleted.Store(true)
			deleted[user] = set
			delete(u.mu.byUser, user)
		}
	}
	return deleted
}

// EndDeletedUsers ends the connections of the stored users that have no credential any more. The owner
// of the Authenticator must call it whenever the metadata has changed.
func (a *Authenticator) EndDeletedUsers() {
	for user, set := range a.sessions.takeDeleted(a.opt.CurrentImage) { // order does not matter: as above
		a.opt.Env.Clock.AfterFunc(closeDelay, func() {
			for _, closeConnection := range set.closers { // order does not matter: all are closed
				closeConnection(userDeletedError(user))
			}
		})
	}
}
