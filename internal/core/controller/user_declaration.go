package controller

import (
	"encoding/json"
	"strconv"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A UserDeclaration names the SASL users in the static config of a dedicated controller, which has
// no registration. With it the active controller can refuse to delete such a user or to change its
// password, which would seem to succeed while the static password still works.
type UserDeclaration struct {
	Node ident.BrokerID `json:"node"`
	// Users is a JSON list of staterecord.Setting, as a broker would register it, or empty without
	// users.
	Users string `json:"users"`
}

const declarationKey = "users" // the only entry of a StaticUsersResource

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
func (d UserDeclaration) Request() *wire.PrivateRequest {
	encoded, _ := json.Marshal(d) // cannot fail for this type
	return wire.NewPrivateRequest(wire.DeclareUsers, encoded)
}

// IsMissingFrom reports whether im has other users for the node than d.
func (d UserDeclaration) IsMissingFrom(im *metadata.Image) bool {
	return im.Config(declarationResource(d.Node))[declarationKey] != d.Users
}

// declareUsers returns the records that store an encoded UserDeclaration, unless im has it.
func declareUsers(im *metadata.Image, encoded []byte) (errcode.Code, []staterecord.Record) {
	var d UserDeclaration
	if wire.UnmarshalStrict(encoded, &d) != nil {
		return errcode.InvalidRequest, nil
	}
	if !d.IsMissingFrom(im) {
		return errcode.None, nil
	}
	resource := declarationResource(d.Node)
	record := &staterecord.Config{ResourceType: resource.Type, ResourceName: resource.Name, Name: declarationKey}
	if d.Users != "" {
		record.Value = &d.Users
	}
	return errcode.None, []staterecord.Record{record}
}

func declarationResource(node ident.BrokerID) metadata.Resource {
	return metadata.Resource{Type: staterecord.StaticUsersResource, Name: strconv.Itoa(int(node))}
}

// declaredSettings returns the settings that a node has declared.
func declaredSettings(im *metadata.Image, node ident.BrokerID) (settings []staterecord.Setting) {
	encoded := im.Config(declarationResource(node))[declarationKey]
	_ = json.Unmarshal([]byte(encoded), &settings) // fails if there is no declaration
	return settings
}
