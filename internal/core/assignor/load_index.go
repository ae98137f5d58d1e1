package assignor

import "slices"

// loadIndex yields the least and the most loaded subscriber of one topic in amortized constant
// time. A member's load is its partition count.
//
// sorted lists the subscribers by ascending initial load. The receivers are sorted[:receiverEnd].
// They all have load minLoad, and each gets one partition per pass. After a pass, minLoad is
// incremented and the range grows to include the members that started with that load. The donors,
// sorted[donorStart:donorEnd], work the same way from the other end.
type loadIndex struct {
	load   []int32 // by member; the caller keeps it current
	sorted []int32
	keys   []int64 // load<<32 | member; plain integers sort three times as fast

	minLoad                   int32
	nextReceiver, receiverEnd int

	maxLoad                         int32
	nextDonor, donorStart, donorEnd int
}

// imbalance returns the difference between the highest and the lowest load among members.
func (l *loadIndex) imbalance(members []int32) int32 {
	least, most := l.load[members[0]], l.load[members[0]]
	for _, m := range members {
		least = min(least, l.load[m])
		most = max(most, l.load[m])
	}
	return most - least
}

// reset rebuilds the index for members, which must be ascending.
func (l *loadIndex) reset(members []int32) {
	l.keys = l.keys[:0]
	for _, m := range members {
		l.keys = append(l.keys, int64(l.load[m])<<32|int64(m))
	}
	slices.Sort(l.keys)
	l.sorted = l.sorted[:0]
	for _, k := range l.keys {
		l.sorted = append(l.sorted, int32(k)) // the low 32 bits are the member
	}
	// Both ranges start empty, with a load one step outside, so that the first call begins a pass.
	n := len(l.sorted)
	l.minLoad = l.load[l.sorted[0]] - 1
	l.nextReceiver = 0
	l.receiverEnd = 0
	l.maxLoad = l.load[l.sorted[n-1]] + 1
	l.nextDonor = n - 1
	l.donorStart = n
	l.donorEnd = n
}

// nextLeastLoaded returns the member that should receive the next partition.
func (l *loadIndex) nextLeastLoaded() int32 {
	if l.nextReceiver == l.receiverEnd {
		l.minLoad++
		for l.receiverEnd < len(l.sorted) && l.load[l.sorted[l.receiverEnd]] == l.minLoad {
			l.receiverEnd++
		}
		l.nextReceiver = 0
	}
	l.nextReceiver++
	return l.sorted[l.nextReceiver-1]
}

// nextMostLoaded returns the member that should give up the next partition, or noMember (-1) if no
// donor is left.
func (l *loadIndex) nextMostLoaded() int32 {
	if l.nextDonor < l.donorStart {
		if l.donorStart == l.donorEnd && l.donorStart > 0 { // every donor so far was excluded
			l.maxLoad = l.load[l.sorted[l.donorStart-1]]
		} else {
			l.maxLoad--
		}
		for l.donorStart > 0 && l.load[l.sorted[l.donorStart-1]] == l.maxLoad {
			l.donorStart--
		}
		l.nextDonor = l.donorEnd - 1
	}
	if l.nextDonor < 0 {
		return noMember
	}
	l.nextDonor--
	return l.sorted[l.nextDonor+1]
}

// excludeLastDonor removes the member that nextMostLoaded last returned from the donors, because it
// owns no partition of this topic.
func (l *loadIndex) excludeLastDonor() {
	l.donorEnd--
	l.sorted[l.nextDonor+1], l.sorted[l.donorEnd] = l.sorted[l.donorEnd], l.sorted[l.nextDonor+1]
}
