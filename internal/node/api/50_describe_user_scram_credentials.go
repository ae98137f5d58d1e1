package api

// DescribeUserScramCredentials (key 50), version 0
//
// Behaviour: No SCRAM credentials exist. A request for all users returns an empty list, and a named
// user returns RESOURCE_NOT_FOUND.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
)

func describeUserScramCredentials(b *Broker, c *server.Call, req *kmsg.DescribeUserSCRAMCredentialsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	if !b.allowedCluster(c, access.Describe) {
		resp.ErrorCode = int16(moldau.ClusterAuthorizationFailed)
		return resp
	}
	counts := make(map[string]int)
	for _, u := range req.Users {
		counts[u.Name]++
	}
	for _, u := range req.Users {
		if counts[u.Name] == 0 {
			continue
		}
		r := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
		r.User = u.Name
		if counts[u.Name] > 1 {
			r.ErrorCode = int16(moldau.DuplicateResource)
			r.ErrorMessage = messagef("duplicate user %.100q in the request", u.Name)
		} else {
			r.ErrorCode = int16(moldau.ResourceNotFound)
			r.ErrorMessage = messagef("the user %.100q has no SCRAM credentials", u.Name)
		}
		counts[u.Name] = 0
		resp.Results = append(resp.Results, r)
	}
	return resp
}
