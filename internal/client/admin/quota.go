package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// QuotaEntity identifies the clients that a quota applies to. It maps user, client-id or ip to a
// name, or to nil for the default entity of that type.
type QuotaEntity map[string]*string

// String returns a description such as "user=alice, client-id=<default>".
func (e QuotaEntity) String() string {
	var parts []string
	for _, entityType := range slices.Backward(slices.Sorted(maps.Keys(e))) {
		name := "<default>"
		if e[entityType] != nil {
			name = *e[entityType]
		}
		parts = append(parts, entityType+"="+name)
	}
	return strings.Join(parts, ", ")
}

// Quotas holds the quotas of one entity by key, such as producer_byte_rate.
type Quotas struct {
	Entity QuotaEntity        `json:"entity"`
	Values map[string]float64 `json:"quotas"`
}

// ParseQuotaValue reads a number, which may have a unit if the key is a byte rate.
func ParseQuotaValue(key, text string) (float64, error) {
	number, err := ParseConfigValue(key, text)
	if err != nil {
		return 0, err
	}
	value, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return 0, &Error{Message: fmt.Sprintf("%s: %q is not a number", key, text)}
	}
	return value, nil
}

// ListQuotas returns the quotas of the entities that have the components of filter, sorted by entity.
// With exact, an entity must have no other components.
func (cl *Client) ListQuotas(ctx context.Context, filter QuotaEntity, exact bool) ([]Quotas, error) {
	var components []kadm.DescribeClientQuotaComponent
	for entityType, name := range filter {
		c := kadm.DescribeClientQuotaComponent{Type: entityType, MatchName: name}
		if name == nil {
			c.MatchType = kmsg.QuotasMatchTypeDefault
		}
		components = append(components, c)
	}
	described, err := cl.Kadm.DescribeClientQuotas(ctx, exact, components)
	if err != nil {
		return nil, Translate(err)
	}
	all := []Quotas{}
	for _, d := range described {
		q := Quotas{QuotaEntity{}, map[string]float64{}}
		for _, c := range d.Entity {
			q.Entity[c.Type] = c.Name
		}
		for _, v := range d.Values {
			q.Values[v.Key] = v.Value
		}
		all = append(all, q)
	}
	slices.SortFunc(all, func(a, b Quotas) int { return cmp.Compare(a.Entity.String(), b.Entity.String()) })
	return all, nil
}

// CheckQuotaName rejects an asterisk as the name of a user, client ID or IP address. The brokers would
// take it literally.
func CheckQuotaName(name string) error {
	if name == "*" {
		return &Error{
			Message: "* is not a wildcard in a quota; set the default quota instead",
			Hint:    "select it with --default-user, --default-client-id or --default-ip",
		}
	}
	return nil
}

// Check rejects an entity that the brokers would accept, but that applies to nobody.
func (e QuotaEntity) Check() error {
	for _, name := range e {
		if name == nil {
			continue
		}
		if err := CheckQuotaName(*name); err != nil {
			return err
		}
	}
	if user := e["user"]; user != nil {
		return CheckUserName(*user)
	}
	return nil
}

// CheckNew is CheckNewACL for an entity that has no quotas yet.
func (e QuotaEntity) CheckNew() error {
	for _, c := range []struct {
		name   *string
		noun   string
		isList func(string) bool
	}{
		{name: e["user"], noun: "user", isList: isListOfUsers},
		{name: e["client-id"], noun: "client ID", isList: func(id string) bool { return strings.Contains(id, ",") }},
	} {
		switch {
		case c.name == nil:
		case c.isList(*c.name):
			return &Error{Message: fmt.Sprintf("%q would be the name of one %s; set a quota for each", *c.name, c.noun)}
		case isPattern(*c.name):
			const format = "%q would match only a literal *; name each %s, or set the default quota"
			return &Error{Message: fmt.Sprintf(format, *c.name, c.noun)}
		}
	}
	return nil
}

// SetQuotas is AlterQuotas for a name that somebody has typed. A new entity must also pass QuotaEntity.CheckNew.
func (cl *Client) SetQuotas(ctx context.Context, entity QuotaEntity, values map[string]float64) error {
	if refusal := entity.CheckNew(); refusal != nil {
		if existing, _ := cl.ListQuotas(ctx, entity, true /* exact */); len(existing) == 0 { // also after an error
			return refusal
		}
	}
	return cl.AlterQuotas(ctx, entity, values, nil /* remove */)
}

// AlterQuotas sets and removes quotas of one entity, atomically. It sets none for an entity that
// QuotaEntity.Check rejects.
func (cl *Client) AlterQuotas(ctx context.Context, entity QuotaEntity, set map[string]float64, remove []string) error {
	if err := entity.Check(); err != nil && len(set) > 0 {
		return err
	}
	return cl.alterQuotasUnchecked(ctx, entity, set, remove)
}

// DeleteQuotas deletes some quotas of an entity, or all if keys is empty, and returns their values. It
// deletes none if one of them is not set.
func (cl *Client) DeleteQuotas(ctx context.Context, entity QuotaEntity, keys []string) (Quotas, error) {
	deleted := Quotas{Entity: entity, Values: map[string]float64{}}
	found, err := cl.ListQuotas(ctx, entity, true /* exact */)
	if err != nil {
		return deleted, err
	}
	const hint = "list quotas with: moldau quota list"
	if len(found) == 0 {
		return deleted, &Error{Message: fmt.Sprintf("%s has no quotas", entity), Hint: hint}
	}
	if len(keys) == 0 {
		keys = slices.Sorted(maps.Keys(found[0].Values))
	}
	for _, key := range keys {
		value, isSet := found[0].Values[key]
		if !isSet {
			return deleted, &Error{Message: fmt.Sprintf("%s has no quota %s", entity, key), Hint: hint}
		}
		deleted.Values[key] = value
	}
	return deleted, cl.AlterQuotas(ctx, entity, nil /* set */, keys)
}

func (cl *Client) alterQuotasUnchecked(
	ctx context.Context, entity QuotaEntity, set map[string]float64, remove []string,
) error {
	if err := cl.sendQuotaChange(ctx, cl.Kadm.AlterClientQuotas, entity, set, remove); err != nil {
		return err
	}
	cl.AwaitPropagation(ctx) // until every live broker has applied the change
	return nil
}

// CheckQuotas returns the error that the brokers would give AlterQuotas, and changes nothing.
func (cl *Client) CheckQuotas(ctx context.Context, entity QuotaEntity, set map[string]float64, remove []string) error {
	return cl.sendQuotaChange(ctx, cl.Kadm.ValidateAlterClientQuotas, entity, set, remove)
}

// quotaSender is kadm's AlterClientQuotas or ValidateAlterClientQuotas.
type quotaSender func(context.Context, []kadm.AlterClientQuotaEntry) (kadm.AlteredClientQuotas, error)

func (cl *Client) sendQuotaChange(
	ctx context.Context, send quotaSender, entity QuotaEntity, set map[string]float64, remove []string,
) error {
	var entry kadm.AlterClientQuotaEntry
	for entityType, name := range entity {
		entry.Entity = append(entry.Entity, kadm.ClientQuotaEntityComponent{Type: entityType, Name: name})
	}
	for _, key := range slices.Sorted(maps.Keys(set)) {
		entry.Ops = append(entry.Ops, kadm.AlterClientQuotaOp{Key: key, Value: set[key]})
	}
	for _, key := range remove {
		entry.Ops = append(entry.Ops, kadm.AlterClientQuotaOp{Key: key, Remove: true})
	}
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	altered, err := send(limited, []kadm.AlterClientQuotaEntry{entry})
	if err != nil {
		return Translate(err)
	}
	if len(altered) == 0 {
		return nil
	}
	return translateAlterError(altered[0].Err, altered[0].ErrMessage)
}
