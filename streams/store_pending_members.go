package streams

import (
	"encoding/binary"
	"math"

	"github.com/moldau/moldau"
)

// A lookup in the groups of an expiring table subtracts the members that have expired by its
// timestamp. Through a view, it starts from an earlier aggregate, and pending tombstones may have
// removed some of those from the groupMembers. The view's store therefore keeps such a member for
// as long as its tombstone is pending. No other pending update matters: the members that it adds or
// removes expire after its timestamp, and so after that of the lookup.

// memberRow starts the key of such a member, in place of the number of an update. The group's length,
// the group, the expiry and the number of the tombstone's update follow.
const memberRow = math.MaxUint64

func memberPrefix(group []byte) string {
	prefix := binary.BigEndian.AppendUint64(nil, memberRow)
	prefix = binary.AppendUvarint(prefix, uint64(len(group)))
	return string(append(prefix, group...))
}

func memberKey(group []byte, expiry moldau.Timestamp, number uint64) string {
	return memberPrefix(group) + expiryPrefix(expiry) + string(binary.BigEndian.AppendUint64(nil, number))
}

// addExpiry is like add for the tombstone of an expired member. That follows a watermark, so it may
// arrive after later updates, and must not make those visible. It returns the time that the update gets.
func (p *pendingUpdates) addExpiry(
	group []byte, at moldau.Timestamp, replaced string, removed Opt[groupMember],
) (moldau.Timestamp, error) {
	queue, err := p.loadRange(group)
	if err != nil {
		return 0, err
	}
	if queue.first < queue.end {
		last, err := p.find(group, queue.end-1)
		if err != nil {
			return 0, err
		}
		at = max(at, last.time)
	}
	update := pendingUpdate{replaced: replaced}
	if member, ok := removed.Get(); ok {
		update.memberExpiry = Some(member.expiry)
		if _, err := p.cache.replace(memberKey(group, member.expiry, queue.end), Some(member.value), at); err != nil {
			return 0, err
		}
	}
	return at, p.push(group, queue, at, update)
}

// lowerTimes makes the updates in queue visible from the time at, unless they are earlier. For
// readers, that is the same as merging them.
func (p *pendingUpdates) lowerTimes(group []byte, queue updateRange, at moldau.Timestamp) error {
	for ; queue.end > queue.first; queue.end-- {
		row, err := p.find(group, queue.end-1)
		if err != nil {
			return err
		}
		if row.present && row.time <= at {
			break
		}
		p.set(row, row.value, at)
	}
	return nil
}

// removedMembers returns the encoded values of the members of a group that have expired by the time
// now, and whose tombstones are pending.
func (p *pendingUpdates) removedMembers(group []byte, now moldau.Timestamp) ([]string, error) {
	return valuesBetween(p.cache, memberPrefix(group), 0 /* first */, now)
}
