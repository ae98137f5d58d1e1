package admin

import (
	"testing"

	"github.com/moldau/moldau/internal/core/access"
)

func TestACLsThatMatchNothingAreRefused(t *testing.T) {
	for _, c := range []struct {
		principal, name string
		resource        access.Resource
		isValid         bool
	}{
		{principal: "User:CN=a b", name: "orders", resource: access.Topic, isValid: true},
		{principal: "Group:a", name: "*", resource: access.Topic, isValid: true},
		{principal: "User:a", name: "my group", resource: access.Group, isValid: true},
		{principal: "Usr:a", name: "orders", resource: access.Topic},
		{principal: "User:a ", name: "orders", resource: access.Topic},
		{principal: "User:a", name: "payroll ", resource: access.Topic},
		{principal: "User:a", name: "*.orders", resource: access.Topic},
		{principal: "User:a", name: "billing ", resource: access.Group},
	} {
		err := CheckACL(access.ACL{
			Resource:   c.resource,
			Pattern:    access.Literal,
			Name:       c.name,
			Principal:  c.principal,
			Host:       access.Wildcard,
			Operation:  access.Read,
			Permission: access.Deny,
		})
		if (err == nil) != c.isValid {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
