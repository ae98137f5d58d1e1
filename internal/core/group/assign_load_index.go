package group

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
func (s *loadIndex) imbalance(members []int32) int32 {
	least, most := s.load[members[0]], s.load[members[0]]
	for _, m := range members {
		least, most = min(least, s.load[m]), max(most, s.load[m])
	}
	return most - least
}

// reset rebuilds the index for members, which must be ascending.
func (s *loadIndex) reset(members []int32) {
	s.keys = s.keys[:0]
	for _, m := range members {
		s.keys = append(s.keys, int64(s.load[m])<<32|int64(m))
	}
	slices.Sort(s.keys)
	s.sorted = s.sorted[:0]
	for _, k := range s.keys {
		s.sorted = append(s.sorted, int32(k))
	}
	n := len(s.sorted)
	s.minLoad, s.nextReceiver, s.receiverEnd = s.load[s.sorted[0]]-1, 0, 0
	s.maxLoad, s.nextDonor, s.donorStart, s.donorEnd = s.load[s.sorted[n-1]]+1, n-1, n, n
}

// nextLeastLoaded returns the member that should receive the next partition.
func (s *loadIndex) nextLeastLoaded() int32 {
	if s.nextReceiver == s.receiverEnd {
		s.minLoad++
		for s.receiverEnd < len(s.sorted) && s.load[s.sorted[s.receiverEnd]] == s.minLoad {
			s.receiverEnd++
		}
		s.nextReceiver = 0
	}
	s.nextReceiver++
	return s.sorted[s.nextReceiver-1]
}

// nextMostLoaded returns the member that should give up the next partition, or noMember.
func (s *loadIndex) nextMostLoaded() int32 {
	if s.nextDonor < s.donorStart {
		if s.donorStart == s.donorEnd && s.donorStart > 0 { // every donor so far was excluded
			s.maxLoad = s.load[s.sorted[s.donorStart-1]]
		} else {
			s.maxLoad--
		}
		for s.donorStart > 0 && s.load[s.sorted[s.donorStart-1]] == s.maxLoad {
			s.donorStart--
		}
		s.nextDonor = s.donorEnd - 1
	}
	if s.nextDonor < 0 {
		return noMember
	}
	s.nextDonor--
	return s.sorted[s.nextDonor+1]
}

// excludeLastDonor removes the member that nextMostLoaded last returned from the donors, because it
// owns no partition of this topic.
func (s *loadIndex) excludeLastDonor() {
	s.donorEnd--
	s.sorted[s.nextDonor+1], s.sorted[s.donorEnd] = s.sorted[s.donorEnd], s.sorted[s.nextDonor+1]
}
