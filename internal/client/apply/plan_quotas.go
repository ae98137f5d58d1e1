package apply

import (
	"context"
	"fmt"

	"github.com/moldau/moldau/internal/client/admin"
)

// planQuotas plans the changes of client quotas. To prune means to delete what the files do not
// declare, which the options allow by kind and by name.
func (p *planner) planQuotas(ctx context.Context) error {
	if len(p.manifest.quotas) == 0 && !p.prunes(pruneQuotas) {
		return nil
	}
	existing, err := p.cluster.Admin.ListQuotas(ctx, nil /* filter */, false /* exact */)
	if err != nil {
		return fmt.Errorf("list the quotas: %w", err)
	}
	current := map[string]map[string]float64{} // by entity
	for _, q := range existing {
		current[q.Entity.String()] = q.Values
	}
	isDeclared := map[string]bool{}
	for _, q := range p.manifest.quotas {
		isDeclared[q.entity.String()] = true
		p.planQuota(q, current[q.entity.String()])
	}
	for _, q := range existing {
		if !isDeclared[q.Entity.String()] && p.mayPrune(pruneQuotas, scopeName(q.Entity)) {
			p.planQuota(quota{entity: q.Entity}, q.Values)
		}
	}
	return nil
}

// scopeName returns the name of an entity that is matched against the patterns of --scope, or
// "<default>" for a default entity.
func scopeName(entity admin.QuotaEntity) string {
	for _, entityType := range []string{"user", "client-id", "ip"} {
		if name := entity[entityType]; name != nil {
			return *name
		}
	}
	return defaultEntity
}

// planQuota plans the change from an entity's current quotas to the declared limits.
func (p *planner) planQuota(q quota, current map[string]float64) {
	c := &Change{Action: Update, Kind: "quota", Name: q.entity.String(), at: q.at}
	set := map[string]float64{}
	for _, key := range sortedKeys(q.limits) {
		old, isSet := current[key]
		if isSet && old == q.limits[key] {
			continue
		}
		set[key] = q.limits[key]
		detail := formatQuota(key, set[key])
		if isSet {
			detail = formatQuota(key, old) + " -> " + detail
		}
		c.Details = append(c.Details, key+": "+detail)
	}
	var removed []string
	for _, key := range sortedKeys(current) {
		if _, isDeclared := q.limits[key]; isDeclared {
			continue
		}
		undeclared := key + ": " + formatQuota(key, current[key])
		if !p.mayPrune(pruneQuotas, scopeName(q.entity)) {
			p.noteAtf(q.at, "the quota of %s keeps %s, which is not declared", q.entity, undeclared)
			continue
		}
		removed = append(removed, key)
		c.Details = append(c.Details, undeclared+" -> none")
		c.isPruned = true
	}
	switch {
	case len(c.Details) == 0:
		return
	case len(current) == 0:
		c.Action = Create
		if err := q.entity.CheckNew(); err != nil && !p.acceptRisk(c, Risk{Text: err.Error()}) {
			return
		}
	case len(q.limits) == 0:
		c.Action = Delete
	}
	// The function is called with validateOnly while planning, and without it to apply the plan.
	p.addChange(c, func(ctx context.Context, validateOnly bool) error {
		if validateOnly {
			return p.cluster.Admin.CheckQuotas(ctx, q.entity, set, removed)
		}
		return p.cluster.Admin.AlterQuotas(ctx, q.entity, set, removed)
	})
}
