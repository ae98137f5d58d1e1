package admin

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/config"
)

// registryURLsMax limits the brokers whose settings RegistryURLs returns.
const registryURLsMax = 3

// RegistryURLs returns the addresses at which some brokers serve the schema registry, according to
// their configs. Reading those needs DescribeConfigs on the cluster. The error is that of the first
// broker that could not be asked.
func (cl *Client) RegistryURLs(ctx context.Context) (urls []string, firstErr error) {
	req := kmsg.NewPtrMetadataRequest()
	// Only the brokers are needed. A nil list would ask for all topics.
	req.Topics = []kmsg.MetadataRequestTopic{}
	metadata, err := req.RequestWith(ctx, cl.kafka)
	if err != nil {
		return nil, Translate(err)
	}
	for _, b := range metadata.Brokers {
		entries, err := cl.brokerConfigsBriefly(ctx, b.NodeID)
		firstErr = cmp.Or(firstErr, err)
		if url := registryURL(b.Host, entries); url != "" {
			urls = append(urls, url)
		}
		if len(urls) == registryURLsMax {
			break
		}
	}
	return urls, firstErr
}

// brokerConfigsBriefly returns the configs that are set on a broker. It gives up early enough for another
// broker to be asked.
func (cl *Client) brokerConfigsBriefly(ctx context.Context, broker int32) ([]ConfigEntry, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeoutMax)
	defer cancel()
	id := strconv.Itoa(int(broker))
	return cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker, id, nil /* keys */, false /* withDefaults */)
}

// registryURL returns the registry's URL on a broker with the given configs, or "" if it serves
// none.
func registryURL(host string, entries []ConfigEntry) string {
	values := map[string]string{}
	for _, e := range entries {
		if e.Value != nil {
			values[e.Key] = *e.Value
		}
	}
	_, port, err := net.SplitHostPort(values[config.RegistryListenerKey])
	if err != nil {
		return ""
	}
	if values["moldau.http.security.protocol"] == "SSL" {
		return "https://" + net.JoinHostPort(host, port)
	}
	return "http://" + net.JoinHostPort(host, port)
}

// HTTPTransport returns a transport whose HTTPS connections have the connector's TLS settings, which
// must not be nil.
func (c Connector) HTTPTransport() *http.Transport {
	// Redirect and Seeds are left out, because they apply only to the brokers' Kafka listeners.
	return &http.Transport{DialTLSContext: Connector{TLS: c.TLS}.Dial}
}
