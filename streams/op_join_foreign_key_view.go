package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// The subscriptions of a foreign-key join may result from its right table, as when a table is
// joined with itself. If a downstream operator depends on the order of the results, a task
// processes updates and subscriptions in timestamp order. Each update would then wait until the
// subscriptions of the earlier ones have been committed and read back. The join then reads the
// table through a delayedView, which hides each update until a marker with its key and time has
// returned through a topic. The task sends the markers without waiting, so one commit serves many
// updates. The marker, and not the update itself, notifies the subscribers.
//
// The join still converges. A response can have an outdated row only while an update is pending, and the
// marker of the last update finds none pending.

// offerRightView lets Build give the join a view of the right table. fanOut is the node that notifies
// the subscribers, and open returns its responder.
func (j *foreignKeyJoin[K, L, F, R, O]) offerRightView(fanOut *node, open func(*taskrunner.Task) *responder[F, R]) {
	// A view needs the replaced value of each update, and does not keep the time at which that expires.
	if !j.right.hasExactOldValues() || j.right.expires() {
		return
	}
	// j.responder is the node that answers subscriptions. If Build calls addView, each marker
	// causes responses. It therefore carries the headers of its update, and an instance refuses to
	// start with a topology that lacks the markers' topic while that has unprocessed records.
	j.responder.emitsForMarkers = true
	j.responder.addView = func() {
		j.rightView = j.right.addDelayedView(j.responder)
		disconnectChild(j.right.out.node, fanOut)
		fanOut.parents = nil
		j.rightView.markers.addChild(fanOut, func(t *taskrunner.Task) func(*Record[[]byte, []byte]) {
			return failOnError(t, fanOut, open(t).notifyOfMarker)
		})
	}
}

// openRightView returns the view of the right table in a task, or nil if there is none.
func (j *foreignKeyJoin[K, L, F, R, O]) openRightView(t *taskrunner.Task) *taskView[F, R] {
	if j.rightView == nil {
		return nil
	}
	return j.rightView.open(t)
}

// notifyOfMarker sends the row that a marker has made visible to all of its subscribers.
func (res *responder[F, R]) notifyOfMarker(marker *Record[[]byte, []byte]) error {
	key, err := res.view.keys.Decode(marker.Key)
	if err != nil {
		return err
	}
	row, _, err := res.rowAt(key, marker.Timestamp)
	if err != nil {
		return err
	}
	// The join adds its own headers to a response, so the application's headers with the same keys
	// are escaped.
	change := Record[F, Change[R]]{
		Key:       key,
		Value:     Change[R]{New: row},
		Timestamp: marker.Timestamp,
		Headers:   escapeReservedHeaders(marker.Headers),
	}
	return res.notifySubscribers(&change)
}
