package group

import "slices"

// loadIndex tells whose turn it is to take or to give a partition, among the subscribers of one topic, in constant time.
//
// The subscribers stand in a row, the lightest first. Those who take are the row's beginning, up to receiverEnd: all have light
// partitions, and each gets one before anybody gets another. Then light is one more, and those in the row who had that many
// from the start join in. Those who give are its end in the same way, from donorStart to donorEnd.
type loadIndex struct {
	load   []int32 // partitions of each member, which the user of the scale keeps true
	sorted []int32
	keys   []int64 // of the row: weight and member in one number, since numbers sort three times as fast

	minLoad                   int32
	nextReceiver, receiverEnd int

	maxLoad                         int32
	nextDonor, donorStart, donorEnd int
}

// imbalance is the difference between the heaviest and the lightest.
func (s *loadIndex) imbalance(members []int32) int32 {
	least, most := s.load[members[0]], s.load[members[0]]
	for _, m := range members {
		least, most = min(least, s.load[m]), max(most, s.load[m])
	}
	return most - least
}

// reset sets up the row of these members, which are ascending.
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

// nextLeastLoaded is who takes the next partition.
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

// nextMostLoaded is who gives the next partition, or nobody.
func (s *loadIndex) nextMostLoaded() int32 {
	if s.nextDonor < s.donorStart {
		if s.donorStart == s.donorEnd && s.donorStart > 0 { // all of them had nothing to give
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

// excludeLastDonor takes the one that heaviest told out of the row: it has nothing of this topic to give.
func (s *loadIndex) excludeLastDonor() {
	s.donorEnd--
	s.sorted[s.nextDonor+1], s.sorted[s.donorEnd] = s.sorted[s.donorEnd], s.sorted[s.nextDonor+1]
}
