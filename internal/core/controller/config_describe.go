package controller

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// DescribeConfigs tells the configuration in effect, with where each value comes from (C-31). Entries are sorted by key.
// loggers are the levels of the broker's loggers by name. A request with a resource of an unknown type fails as a whole.
func DescribeConfigs(im *metadata.Image, req *kmsg.DescribeConfigsRequest, env Env, loggers map[string]string) *kmsg.DescribeConfigsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
	d := &configDescriber{im: im, env: env, loggers: loggers, synonyms: req.IncludeSynonyms, docs: req.IncludeDocumentation && req.Version >= 3}
	var unknown *apiError
	for _, r := range req.Resources {
		if d.entries(resource(r.ResourceType, r.ResourceName)) == nil {
			unknown = apiErrorf(moldau.InvalidRequest, "there are no resources of type %d", r.ResourceType)
		}
	}
	for _, r := range req.Resources {
		rr := kmsg.NewDescribeConfigsResponseResource()
		rr.ResourceType, rr.ResourceName = r.ResourceType, r.ResourceName
		apiErr := unknown
		if apiErr == nil {
			rr.Configs, apiErr = d.describe(resource(r.ResourceType, r.ResourceName), r.ConfigNames)
		}
		apiErr.writeTo(&rr.ErrorCode, &rr.ErrorMessage)
		if apiErr == nil {
			rr.ErrorMessage = new(string) // empty and not null, as Kafka has it
		}
		resp.Resources = append(resp.Resources, rr)
	}
	return resp
}

type configDescriber struct {
	im             *metadata.Image
	env            Env
	loggers        map[string]string
	synonyms, docs bool
	only           []string // the requested keys of the current resource; empty means all
	unconfigured   int      // resources so far that need not exist and have no configuration
}

// maxUnconfiguredResources limits how many groups and client metrics subscriptions without a
// configuration one request may describe. Each costs the client a few bytes and the broker
// kilobytes, and every name is valid.
const maxUnconfiguredResources = 10_000

func (d *configDescriber) isRequested(key string) bool {
	return len(d.only) == 0 || slices.Contains(d.only, key)
}

// entries is how to describe a resource of res's type, nil where there is no such type.
func (d *configDescriber) entries(res metadata.Resource) func(metadata.Resource) ([]kmsg.DescribeConfigsResponseResourceConfig, *apiError) {
	switch res.Type {
	case schema.TopicResource:
		return d.topic
	case schema.BrokerResource:
		return d.broker
	case schema.BrokerLoggerResource:
		return d.logger
	case schema.ClientMetricsResource, schema.GroupResource:
		return d.named
	}
	return nil
}

// describe is the configuration of one resource, as far as only asks for it: all where that is empty.
func (d *configDescriber) describe(res metadata.Resource, only []string) ([]kmsg.DescribeConfigsResponseResourceConfig, *apiError) {
	d.only = only
	return d.entries(res)(res)
}

func (d *configDescriber) topic(res metadata.Resource) ([]kmsg.DescribeConfigsResponseResourceConfig, *apiError) {
	if apiErr := checkTopic(d.im, res.Name, moldau.InvalidTopicException); apiErr != nil {
		return nil, apiErr
	}
	return d.keys(config.ScopeTopic, configLayers(d.im, d.env, d.im.Config(res))), nil
}

// named describes a resource that need not exist: without entries of its own it has the defaults.
func (d *configDescriber) named(res metadata.Resource) ([]kmsg.DescribeConfigsResponseResourceConfig, *apiError) {
	scope := config.Scope(res.Type)
	if res.Name == "" {
		return nil, apiErrorf(moldau.InvalidRequest, "the %s resource has no name", scope)
	}
	if d.im.Config(res) == nil {
		if d.unconfigured++; d.unconfigured > maxUnconfiguredResources {
			return nil, apiErrorf(moldau.InvalidRequest, "more than %d unconfigured resources; split the request", maxUnconfiguredResources)
		}
	}
	return d.keys(scope, configLayers(d.im, d.env, d.im.Config(res))), nil
}

func (d *configDescriber) keys(scope config.Scope, layers config.Layers) []kmsg.DescribeConfigsResponseResourceConfig {
	var entries []kmsg.DescribeConfigsResponseResourceConfig
	for _, k := range config.Keys(scope) {
		if d.isRequested(k.Name) {
			entries = append(entries, d.entry(k, layers.Effective(k)))
		}
	}
	return entries
}

// broker describes a broker with its static keys and what was set on it or on all, or without a name only the latter.
func (d *configDescriber) broker(res metadata.Resource) ([]kmsg.DescribeConfigsResponseResourceConfig, *apiError) {
	if apiErr := checkBroker(d.env, res.Name); apiErr != nil {
		return nil, apiErr
	}
	layers := BrokerConfig(d.im, d.env)
	var keys []*config.Key
	if res.Name == "" {
		layers = config.Layers{Default: layers.Default}
	} else {
		keys = config.Keys(config.ScopeBroker)
	}
	listed := map[string]bool{}
	for _, k := range keys {
		listed[k.Name] = true
	}
	for _, dynamic := range []map[string]string{layers.Broker, layers.Default} {
		for _, name := range slices.Sorted(maps.Keys(dynamic)) {
			if listed[name] {
				continue
			}
			listed[name] = true
			k, ok := config.Lookup(config.ScopeBroker, name)
			if !ok {
				k = config.Unknown(config.ScopeBroker, name)
			}
			keys = append(keys, k)
		}
	}
	keys = slices.DeleteFunc(keys, func(k *config.Key) bool { return !d.isRequested(k.Name) })
	slices.SortFunc(keys, func(a, b *config.Key) int { return strings.Compare(a.Name, b.Name) })
	var entries []kmsg.DescribeConfigsResponseResourceConfig
	for _, k := range keys {
		e := layers.Effective(k)
		if res.Name == "" { // the default of all brokers knows nothing of any one's file
			e.Synonyms = slices.DeleteFunc(e.Synonyms, func(c config.Contribution) bool { return c.Source != config.SourceDynamicDefaultBroker })
		}
		entries = append(entries, d.entry(k, e))
	}
	return entries, nil
}

func (d *configDescriber) logger(res metadata.Resource) ([]kmsg.DescribeConfigsResponseResourceConfig, *apiError) {
	if res.Name == "" {
		return nil, apiErrorf(moldau.InvalidRequest, "the loggers of which broker? The resource has no name")
	}
	if apiErr := checkBroker(d.env, res.Name); apiErr != nil {
		return nil, apiErr
	}
	var entries []kmsg.DescribeConfigsResponseResourceConfig
	for _, name := range slices.Sorted(maps.Keys(d.loggers)) {
		if !d.isRequested(name) {
			continue
		}
		level := d.loggers[name]
		e := kmsg.NewDescribeConfigsResponseResourceConfig()
		e.Name, e.Value, e.Source = name, &level, kmsg.ConfigSourceDynamicBrokerLoggerConfig
		if d.synonyms {
			e.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{Name: name, Value: &level, Source: e.Source}}
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func (d *configDescriber) entry(k *config.Key, e config.Entry) kmsg.DescribeConfigsResponseResourceConfig {
	c := kmsg.NewDescribeConfigsResponseResourceConfig()
	c.Name, c.ReadOnly, c.IsSensitive = k.Name, k.ReadOnly(), k.Sensitive()
	c.Source, c.ConfigType, c.IsDefault = kmsg.ConfigSource(e.Source), kmsg.ConfigType(k.Type), e.Source == config.SourceDefault
	if !e.Null {
		c.Value = &e.Value
	}
	if d.docs {
		c.Documentation = &k.Doc
	}
	if !d.synonyms {
		return c
	}
	for _, s := range e.Synonyms {
		rs := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
		rs.Name, rs.Source = s.Name, kmsg.ConfigSource(s.Source)
		if !s.Null {
			rs.Value = &s.Value
		}
		c.ConfigSynonyms = append(c.ConfigSynonyms, rs)
	}
	return c
}

// ListConfigResources tells the resources that can be described: all topics and brokers, and the metrics subscriptions and
// groups on which something was set. Version 0 is about subscriptions only.
func ListConfigResources(im *metadata.Image, req *kmsg.ListConfigResourcesRequest) *kmsg.ListConfigResourcesResponse {
	resp := req.ResponseKind().(*kmsg.ListConfigResourcesResponse)
	all := []schema.ResourceType{schema.TopicResource, schema.BrokerResource, schema.BrokerLoggerResource, schema.ClientMetricsResource, schema.GroupResource}
	requested := all
	switch {
	case req.Version == 0:
		requested = []schema.ResourceType{schema.ClientMetricsResource}
	case len(req.ResourceTypes) > 0:
		requested = nil
		for _, n := range req.ResourceTypes {
			if !slices.Contains(all, schema.ResourceType(n)) {
				resp.ErrorCode = int16(moldau.UnsupportedVersion)
				return resp
			}
			requested = append(requested, schema.ResourceType(n))
		}
	}
	add := func(t schema.ResourceType, name string) {
		r := kmsg.NewListConfigResourcesResponseConfigResource()
		r.Name, r.Type = name, int8(t)
		resp.ConfigResources = append(resp.ConfigResources, r)
	}
	for _, t := range slices.Compact(slices.Sorted(slices.Values(requested))) {
		switch t {
		case schema.TopicResource:
			for topic := range im.Topics() {
				add(t, topic.Name)
			}
		case schema.BrokerResource, schema.BrokerLoggerResource:
			for b := range im.Brokers() {
				add(t, strconv.Itoa(int(b.ID)))
			}
		default:
			for r := range im.Resources(t) {
				add(t, r.Name)
			}
		}
	}
	return resp
}
