package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/units"
)

// ConfigOp is an operation of IncrementalAlterConfigs (KIP-339).
type ConfigOp = kmsg.IncrementalAlterConfigOp

// The operations on a config.
const (
	ConfigSet      = kmsg.IncrementalAlterConfigOpSet
	ConfigDelete   = kmsg.IncrementalAlterConfigOpDelete   // the resource inherits the value again
	ConfigAppend   = kmsg.IncrementalAlterConfigOpAppend   // adds to a list
	ConfigSubtract = kmsg.IncrementalAlterConfigOpSubtract // removes from a list
)

// ConfigChange changes one config of a resource. The zero Op sets it.
type ConfigChange struct {
	Key   string
	Value string // as the brokers take it, without a unit; unused by ConfigDelete
	Op    ConfigOp
}

// ParseConfigValue turns a value that a person has written, such as 7d, into one that the brokers
// take. It fails only for a wrong unit, and leaves the other checks to the brokers.
func ParseConfigValue(key, text string) (string, error) {
	value, err := units.KindOf(key).Expand(text)
	if err != nil {
		return "", &Error{Message: fmt.Sprintf("%s: %v", key, err)}
	}
	return value, nil
}

// ParseQuantity is ParseConfigValue for a field whose label, unlike the key, does not say what a plain number counts.
func ParseQuantity(label, key, text string) (string, error) {
	if n, err := strconv.ParseFloat(strings.TrimSpace(text), 64); err == nil && n > 0 {
		example := "GiB"
		if units.KindOf(key) == units.Milliseconds {
			example = "h"
		}
		return "", &Error{Message: fmt.Sprintf("the %s needs a unit, such as %v%s", label, n, example)}
	}
	return ParseConfigValue(key, text)
}

// FindLockout returns a warning if one of the changes of a broker's configs turns off the mechanism with which this
// client has logged in.
func (cl *Client) FindLockout(changes []ConfigChange) (warnings []string) {
	mechanisms, _ := cl.Kafka.OptValue(kgo.SASL).([]sasl.Mechanism) // none without a login
	for _, change := range changes {
		if len(mechanisms) == 0 || !strings.HasSuffix(change.Key, "sasl.enabled.mechanisms") {
			continue
		}
		own := mechanisms[0].Name()
		isListed := slices.Contains(strings.Split(strings.ReplaceAll(change.Value, " ", ""), ","), own)
		if (change.Op == ConfigSet && !isListed) || (change.Op == ConfigSubtract && isListed) {
			warnings = append(warnings, fmt.Sprintf("without %s in %s, nobody can log in as you have", own, change.Key))
		}
	}
	return warnings
}

// AlterConfigs applies the same changes to each named resource, atomically for each. The broker with
// the empty name stands for the default of all brokers. A front end first shows what FindDataLoss
// returns.
func (cl *Client) AlterConfigs(
	ctx context.Context, kind kmsg.ConfigResourceType, names []string, changes []ConfigChange,
) error {
	return cl.alterConfigs(ctx, kind, names, changes, false /* validateOnly */)
}

// ValidateTopicConfigs returns the error that AlterConfigs would return, and changes nothing.
func (cl *Client) ValidateTopicConfigs(ctx context.Context, topics []string, changes []ConfigChange) error {
	return cl.alterConfigs(ctx, kmsg.ConfigResourceTypeTopic, topics, changes, true /* validateOnly */)
}

func (cl *Client) alterConfigs(
	ctx context.Context, kind kmsg.ConfigResourceType, names []string, changes []ConfigChange, validateOnly bool,
) error {
	if err := cl.checkDeletedKeys(ctx, kind, names[0], changes); err != nil {
		return err
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	for _, name := range names {
		resource := kmsg.NewIncrementalAlterConfigsRequestResource()
		resource.ResourceType, resource.ResourceName = kind, name
		for _, change := range changes {
			entry := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
			entry.Name, entry.Op = change.Key, change.Op
			entry.Value = change.newValue()
			resource.Configs = append(resource.Configs, entry)
		}
		req.Resources = append(req.Resources, resource)
	}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return TranslateFor(err, names[0])
	}
	cl.AwaitPropagation(ctx)
	var errs []error
	for _, r := range resp.Resources {
		errs = append(errs, TranslateConfigError(r.ErrorCode, r.ErrorMessage, kind, r.ResourceName))
	}
	return errors.Join(errs...)
}

// newValue returns nil for a deletion.
func (c ConfigChange) newValue() *string {
	if c.Op == ConfigDelete {
		return nil
	}
	return &c.Value
}

// checkDeletedKeys returns an error if changes deletes a key that is not a topic config. Brokers
// ignore such a deletion, so a misspelled key would appear to succeed. Other resource types are not
// checked, because brokers do not list all of their keys.
func (cl *Client) checkDeletedKeys(
	ctx context.Context, kind kmsg.ConfigResourceType, name string, changes []ConfigChange,
) error {
	var deleted []string
	for _, change := range changes {
		// A broker lists Moldau's own keys only while they are set.
		if _, isKnown := config.Lookup(config.ScopeTopic, change.Key); change.Op == ConfigDelete && !isKnown {
			deleted = append(deleted, change.Key)
		}
	}
	if kind != kmsg.ConfigResourceTypeTopic || deleted == nil {
		return nil
	}
	// DescribeConfigs fails if the topic lacks one of the requested keys.
	_, err := cl.DescribeConfigs(ctx, kind, name, deleted, true /* withDefaults */)
	return err
}
