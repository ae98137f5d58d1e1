package importer

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Security describes the imported ACLs, SCRAM credentials and quotas, one line each.
type Security struct {
	ACLs   []string `json:"acls"`
	Users  []string `json:"users"`
	Quotas []string `json:"quotas"`

	records []schema.Record // the same, as metadata records for the target
}

func planSecurity(im *metadata.Image) Security {
	s := Security{ACLs: []string{}, Users: []string{}, Quotas: []string{}}
	for r := range im.ACLRecords() {
		s.ACLs = append(s.ACLs, metadata.ACLOf(r).String())
		s.records = append(s.records, r)
	}
	slices.Sort(s.ACLs)
	for r := range im.ScramCredentials() {
		s.Users = append(s.Users, r.User+": "+schema.ScramMechanismName(r.Mechanism))
		s.records = append(s.records, r)
	}
	for r := range im.QuotaRecords() {
		s.Quotas = append(s.Quotas, fmt.Sprintf("%s: %s", r.EntityName(), r.Setting()))
		s.records = append(s.records, r)
	}
	if len(s.records) > 0 {
		// The feature level that allows these records must precede them.
		s.records = slices.Insert(s.records, 0, controller.SecurityLevel())
	}
	return s
}

// redactConfigs returns a resource's configs with the secrets hidden.
func redactConfigs(r metadata.Resource, set map[string]string) map[string]string {
	shown := make(map[string]string, len(set))
	for name, value := range set {
		shown[name] = config.Redact(config.Scope(r.Type), name, value)
	}
	return shown
}
