package env

// A Signal tells a goroutine that some state has changed. The goroutine receives from the channel
// and then reads the state. Notifications that arrive in between merge into one, so the sender
// never blocks and no change is missed. A Signal is created by NewSignal.
//
// Several goroutines may wait, but a notification wakes only one of them. That one must call Notify
// again if the change also concerns the others.
type Signal chan struct{}

// NewSignal returns a Signal without a pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify wakes one receiver, now or at its next receive. It does not block, so the caller may hold
// a lock.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}
