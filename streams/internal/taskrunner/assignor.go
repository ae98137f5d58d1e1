package taskrunner

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldau/moldau/streams/internal/cluster"
)

// assignTasks computes a balanced, sticky assignment. Each member keeps its tasks up to its quota,
// and the remaining tasks go to the least loaded members. owned lists each member's current tasks;
// if two members claim a task, the newer generation wins.
//
// Rebalancing is cooperative (KIP-429): a task that changes owner is left unassigned in this
// generation. Its old owner revokes it and rejoins, and the next rebalance assigns it.
func assignTasks(tasks []TaskID, members []cluster.Subscription, owned map[string][]TaskID) map[string][]TaskID {
	owner := make(map[TaskID]string)
	ownerGeneration := make(map[TaskID]int32)
	slices.SortFunc(members, func(a, b cluster.Subscription) int { return cmp.Compare(a.ID, b.ID) })
	for _, m := range members {
		for _, t := range owned[m.ID] {
			if g, taken := ownerGeneration[t]; !taken || m.Generation > g {
				owner[t], ownerGeneration[t] = m.ID, m.Generation
			}
		}
	}
	quota, extra := len(tasks)/len(members), len(tasks)%len(members) // extra members get quota+1 tasks
	assignment := make(map[string][]TaskID, len(members))
	for _, m := range members {
		assignment[m.ID] = nil
	}
	var unassigned []TaskID
	for _, t := range tasks {
		id, has := owner[t]
		switch n := len(assignment[id]); {
		case has && n < quota:
			assignment[id] = append(assignment[id], t)
		case has && n == quota && extra > 0:
			assignment[id] = append(assignment[id], t)
			extra--
		default:
			unassigned = append(unassigned, t)
		}
	}
	for _, t := range unassigned {
		to := slices.MinFunc(slices.Sorted(maps.Keys(assignment)), func(a, b string) int { return cmp.Compare(len(assignment[a]), len(assignment[b])) })
		assignment[to] = append(assignment[to], t)
	}
	for id := range assignment {
		assignment[id] = slices.DeleteFunc(assignment[id], func(t TaskID) bool { return owner[t] != "" && owner[t] != id })
	}
	return assignment
}
