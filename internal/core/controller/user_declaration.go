package controller

import (
	"encoding/json"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A UserDeclaration names the SASL users in the static config of a dedicated controller, which has
// no registration. With it the active controller can refuse to delete such a user or to change its
// password, which would seem to succeed while the static password still works. It is sent as a
// tagged field of an empty AlterUserScramCredentials request, which an earlier release executes
// without effect.
type UserDeclaration struct {
	Node ident.BrokerID `json:"node"`
	// Users is a JSON list of schema.Setting, as a broker would register it, or empty without
	// users.
	Users string `json:"users"`
}

const (
	declarationTag = 10090   // unknown to Apache Kafka
	declarationKey = "users" // the only entry of a StaticUsersResource
)

// NewUserDeclaration returns the declaration of a node with the given users and static config.
func NewUserDeclaration(node ident.BrokerID, users []config.StaticUser, static map[string]string) UserDeclaration {
	d := UserDeclaration{Node: node}
	if settings := userSettings(users, static); len(settings) > 0 {
		encoded, _ := json.Marshal(settings) // strings always encode
		d.Users = string(encoded)
	}
	return d
}

// Request returns the request that carries d.
func (d UserDeclaration) Request() *kmsg.AlterUserSCRAMCredentialsRequest {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	field, _ := json.Marshal(d) // cannot fail for this type
	req.UnknownTags.Set(declarationTag, field)
	return req
}

// ParseUserDeclaration returns the declaration in req, if it has one.
func ParseUserDeclaration(req *kmsg.AlterUserSCRAMCredentialsRequest) (d UserDeclaration, ok bool) {
	err := json.Unmarshal(wire.TaggedField(&req.UnknownTags, declarationTag), &d)
	return d, err == nil
}

// IsMissingFrom reports whether im has other users for the node than d.
func (d UserDeclaration) IsMissingFrom(im *metadata.Image) bool {
	return im.Config(declarationResource(d.Node))[declarationKey] != d.Users
}

// Records returns the records that store d, unless im has it.
func (d UserDeclaration) Records(im *metadata.Image) []schema.Record {
	if !d.IsMissingFrom(im) {
		return nil
	}
	resource := declarationResource(d.Node)
	record := &schema.Config{ResourceType: resource.Type, ResourceName: resource.Name, Name: declarationKey}
	if d.Users != "" {
		record.Value = &d.Users
	}
	return []schema.Record{record}
}

func declarationResource(node ident.BrokerID) metadata.Resource {
	return metadata.Resource{Type: schema.StaticUsersResource, Name: strconv.Itoa(int(node))}
}

// declaredSettings returns the settings that a node has declared.
func declaredSettings(im *metadata.Image, node ident.BrokerID) (settings []schema.Setting) {
	encoded := im.Config(declarationResource(node))[declarationKey]
	_ = json.Unmarshal([]byte(encoded), &settings) // fails if there is no declaration
	return settings
}
