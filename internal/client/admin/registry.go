package admin

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
)

// registryURLsMax limits the brokers whose settings RegistryURLs returns.
const registryURLsMax = 3

// RegistryURLs returns the addresses at which some brokers serve the schema registry, according to
// their configs. That needs no permission. The error is that of the first broker that could not be asked.
func (cl *Client) RegistryURLs(ctx context.Context) (urls []string, firstErr error) {
	req := kmsg.NewPtrMetadataRequest()
	// Only the brokers are needed. A nil list would ask for all topics.
	req.Topics = []kmsg.MetadataRequestTopic{}
	metadata, err := req.RequestWith(ctx, cl.Kafka)
	if err != nil {
		return nil, Translate(err)
	}
	for brokers := range slices.Chunk(metadata.Brokers, registryURLsMax) {
		found := make([]string, len(brokers))
		errs := make([]error, len(brokers))
		_ = ReadConcurrently(len(brokers), func(i int) error { // another broker may serve the registry
			var values map[string]string
			values, errs[i] = cl.registryConfigs(ctx, brokers[i].NodeID)
			found[i] = registryURL(brokers[i].Host, values)
			return nil
		})
		firstErr = cmp.Or(firstErr, cmp.Or(errs...))
		urls = append(urls, slices.DeleteFunc(found, func(url string) bool { return url == "" })...)
		if len(urls) >= registryURLsMax {
			return urls[:registryURLsMax], firstErr
		}
	}
	return urls, firstErr
}

const httpProtocolKey = "moldau.http.security.protocol"

// registryConfigs returns the configs that say where a broker serves the registry. Apache Kafka has none
// of them. It gives up early enough for another broker to be asked.
func (cl *Client) registryConfigs(ctx context.Context, broker int32) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeoutMax))
	defer cancel()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker,
		ResourceName: strconv.Itoa(int(broker)),
		ConfigNames:  []string{config.RegistryListenerKey, httpProtocolKey},
	}}
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err != nil {
		return nil, Translate(err)
	}
	values := map[string]string{}
	for _, r := range resp.Resources {
		if err := TranslateConfigError(r.ErrorCode, r.ErrorMessage, r.ResourceType, r.ResourceName); err != nil {
			return nil, err
		}
		for _, entry := range r.Configs {
			if entry.Value != nil {
				values[entry.Name] = *entry.Value
			}
		}
	}
	return values, nil
}

// registryURL returns the registry's URL on a broker with the given configs, or "" if it serves
// none.
func registryURL(host string, values map[string]string) string {
	_, port, err := net.SplitHostPort(values[config.RegistryListenerKey])
	if err != nil {
		return ""
	}
	if values[httpProtocolKey] == "SSL" {
		return "https://" + net.JoinHostPort(host, port)
	}
	return "http://" + net.JoinHostPort(host, port)
}

// HTTPTransport returns a transport whose HTTPS connections have the dialer's TLS settings, if it has any.
// It keeps enough connections open for ReadConcurrently.
func (d Dialer) HTTPTransport() *http.Transport {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if d.TLS != nil {
		// Redirect and Seeds are left out, because they apply only to the brokers' Kafka listeners.
		transport = &http.Transport{DialTLSContext: Dialer{TLS: d.TLS, Resolver: d.Resolver}.Dial}
	}
	transport.MaxIdleConnsPerHost = ConcurrentReadsMax
	return transport
}
