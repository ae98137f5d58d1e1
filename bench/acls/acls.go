package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	topic     = "team-5.orders"
	principal = "User:ANONYMOUS"
)

// authorizerSettings lets the client create ACLs, because the cluster resource has none.
var authorizerSettings = []string{
	"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	"super.users=User:admin", "allow.everyone.if.no.acl.found=true",
}

// newACLs returns n ACLs on topics. Three tenths of them apply to the measured topic, by its name,
// a prefix or the wildcard, and belong to other principals. The client is allowed by a prefix and
// a CIDR range, and is denied from other ranges.
func newACLs(n int) (acls []kmsg.CreateACLsRequestCreation) {
	const literal, prefixed = kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLResourcePatternTypePrefixed
	const allow, deny = kmsg.ACLPermissionTypeAllow, kmsg.ACLPermissionTypeDeny
	add := func(
		permission kmsg.ACLPermissionType,
		principal, host string,
		pattern kmsg.ACLResourcePatternType,
		name string,
	) {
		acls = append(acls, kmsg.CreateACLsRequestCreation{
			ResourceType:        kmsg.ACLResourceTypeTopic,
			ResourceName:        name,
			ResourcePatternType: pattern,
			Principal:           principal,
			Host:                host,
			Operation:           kmsg.ACLOperationAll,
			PermissionType:      permission,
		})
	}
	add(allow, principal, "127.0.0.0/8", prefixed, "team-5.")
	add(deny, principal, "10.0.0.0/8", literal, "*")
	add(deny, "User:*", "192.168.0.0/16", prefixed, "team-")
	for i := len(acls); i < n; i++ {
		other := fmt.Sprint("User:service-", i)
		switch i % 10 {
		case 0:
			add(allow, other, "*", literal, topic)
		case 1:
			add(allow, other, "10.1.0.0/16", prefixed, topic[:1+i/10%len(topic)])
		case 2:
			add(allow, other, "*", literal, "*")
		case 3, 4, 5:
			add(allow, other, "*", prefixed, fmt.Sprintf("team-%d.", i))
		default:
			add(allow, principal, "*", literal, fmt.Sprintf("team-%d.topic-%d", i%97, i))
		}
	}
	return acls
}

// createACLs creates n ACLs and checks that the broker enforces them.
func createACLs(ctx context.Context, address string, n int) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		return err
	}
	defer client.Close()
	for chunk := range slices.Chunk(newACLs(n), 5000) {
		resp, err := (&kmsg.CreateACLsRequest{Creations: chunk}).RequestWith(ctx, client)
		if err != nil {
			return err
		}
		for _, r := range resp.Results {
			if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
				return err
			}
		}
	}
	if _, err := kadm.NewClient(client).ListTopics(ctx, "forbidden"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		return errors.Join(errors.New("the broker does not enforce them"), err)
	}
	return nil
}
