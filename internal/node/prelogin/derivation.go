package prelogin

import (
	"context"
	"hash/maphash"
	"sync/atomic"
)

// Secret is what a client presents in a login.
type Secret struct{ User, Password string }

// Derive calls derive, which derives a key from secret, in the turn of origin, the client's
// listener and address: only a few derivations run at once, and the waiting origins take turns. It
// returns the error of ctx if that ends first.
//
// Secrets that were right the last time have turns of their own, so guesses from the same address
// or for the same user cannot delay them. Those turns rotate among the users, so neither can a user
// who logs in over and over. Such a secret is still verified in full. The price is that, while the
// other turns are congested, a prompt answer tells a guesser that it is right. A nil Limiter limits
// nothing, and calls derive at once.
func (l *Limiter) Derive(ctx context.Context, origin Origin, secret Secret, derive func()) error {
	if l == nil {
		derive()
		return nil
	}
	turns := l.derivations  // a semaphore that serves the waiting owners in rotation
	owner := origin.Owner() // the listener with the IP address or the IPv6 subnet
	if l.accepted.has(secret) {
		turns = l.knownDerivations
		owner = secret.User
	}
	if err := turns.Acquire(ctx, owner); err != nil {
		return err
	}
	defer turns.Release()
	derive()
	return nil
}

// RecordVerdict tells Derive whether secret has turned out to be right.
func (l *Limiter) RecordVerdict(secret Secret, isRight bool) {
	if l == nil {
		return
	}
	slot, mark := l.accepted.locate(secret)
	if isRight {
		slot.Store(mark)
	} else {
		slot.CompareAndSwap(mark, 0)
	}
}

// acceptedSecrets remembers a short hash of the last right password of each user. It only orders work
// and never admits anybody, so a collision is harmless.
type acceptedSecrets struct {
	seed  maphash.Seed
	slots [1 << 14]atomic.Uint32
}

// locate returns the user's slot, and the nonzero value that stands for secret in it. A slot
// without a password holds 0.
func (a *acceptedSecrets) locate(secret Secret) (slot *atomic.Uint32, mark uint32) {
	index := maphash.String(a.seed, secret.User) % uint64(len(a.slots))
	return &a.slots[index], uint32(maphash.Comparable(a.seed, secret)) | 1
}

func (a *acceptedSecrets) has(secret Secret) bool {
	slot, mark := a.locate(secret)
	return slot.Load() == mark
}
