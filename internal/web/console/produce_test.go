package console

import (
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/partitioning"
)

func TestProduceChoosesThePartitioner(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 4}, nil)
	b.expectPlacement("crc32", partitioning.CRC32)
	b.expectPlacement("", partitioning.CRC32)
	b.expectPlacement("murmur2", partitioning.Murmur2)
	b.expect(400, "POST /api/topic/produce", `{"name":"t","key":{"format":"text"},"partitioner":"md5"}`)
}

func TestProduceWithoutTheRightToRead(t *testing.T) {
	b := startBroker(t, "listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0", authorizer,
		"super.users=User:ANONYMOUS;User:root",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule "+
			`required user_root="secret" user_ann="secret";`)
	b.post("login", map[string]string{"mechanism": "PLAIN", "username": "root", "password": "secret"}, nil)
	b.post("topic/create", newTopic{Name: "t", Partitions: 4}, nil)
	b.post("acl/create", []admin.ACL{{
		Principal:    "User:ann",
		Host:         "*",
		Permission:   "ALLOW",
		Operation:    "WRITE",
		ResourceType: "topic",
		Pattern:      "literal",
		Name:         "t",
	}}, nil)
	b.expectPlacement("crc32", partitioning.CRC32)
	b.expectPlacement("", partitioning.CRC32)
	b.post("login", map[string]string{"mechanism": "PLAIN", "username": "ann", "password": "secret"}, nil)
	b.expectPlacement("", partitioning.Murmur2)
}

func (b *browser) expectPlacement(partitioner string, want partitioning.Hash) {
	b.t.Helper()
	for _, key := range []string{"a", "b", "c", "d", "e"} {
		var written struct{ Partition int32 }
		r := newRecord{Name: "t", Key: input{Format: "text", Text: key}, Partitioner: partitioner}
		b.post("topic/produce", r, &written)
		if written.Partition != want.Partition([]byte(key), 4) {
			b.t.Errorf("the partitioner %q put %s in partition %d, unlike %v", partitioner, key, written.Partition, want)
		}
	}
}
