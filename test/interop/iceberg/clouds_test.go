package iceberg

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/moldau/moldau/test/support/peers"
)

func TestExactlyOnceInClouds(t *testing.T) {
	peers.ForEachCloud(t, func(t *testing.T, cloud peers.Cloud) {
		l := newLake(t)
		l.readFrom(cloud)
		cloud.Endpoint = startProxy(t, cloud.Endpoint, loseResponses(t, func(r *http.Request) bool {
			return r.Header.Get("If-None-Match")+r.URL.Query().Get("ifGenerationMatch") != "" &&
				strings.Contains(r.URL.String(), ".metadata.json")
		}))
		l.env = append(l.env, cloud.Env())
		l.root = cloud.URL("lake")
		l.target = "--warehouse " + strings.Replace(l.root, peers.CloudBucket, "absent", 1)
		l.expectStop("--topics events", "bucket does not exist")
		l.target = "--warehouse " + l.root
		writeUnderFaults(l, "events", false /* isUpsert */)
	})
}

func TestCatalogVendsTokensForClouds(t *testing.T) {
	peers.ForEachCloud(t, func(t *testing.T, cloud peers.Cloud) {
		l := newLake(t)
		const host = peers.AzuriteAccount + ".dfs.core.windows.net"
		l.useVendingCatalog(cloud.URL("lake"), map[string]string{
			"adls.connection-string." + host: cloud.Endpoint + "/" + peers.AzuriteAccount,
			"adls.sas-token." + host:         peers.AzuriteSAS(t),
			"gcs.oauth2.token":               "vended",
			"gcs.service.host": startProxy(t, cloud.Endpoint, func(r *http.Response) error {
				if r.Request.Header.Get("Authorization") != "Bearer vended" {
					r.StatusCode = http.StatusUnauthorized
				}
				return nil
			}),
		})
		l.run("topic create views")
		for i := range 4 {
			l.run("produce views -K :", fmt.Sprint("a:a", i), fmt.Sprint(i, ":", i))
			l.catchUp("--topics views --upsert")
		}
		l.readFrom(cloud)
		l.expect("pyiceberg", "latest.metadata.json", allValues, "0 1 2 3 a3")
		l.expectStop("--topics views --upsert --kms-key-id key", "only for s3://")
	})
}

// readFrom directs PyIceberg to an emulator.
func (l *lake) readFrom(cloud peers.Cloud) {
	address := strings.TrimPrefix(cloud.Endpoint, "http://")
	properties, err := json.Marshal(map[string]string{
		"py-io-impl":                  "__main__.CloudFileIO",
		"gcs.service.host":            cloud.Endpoint,
		"gcs.oauth2.token":            "any",
		"gcs.oauth2.token-expires-at": "4000000000000",
		"adls.account-name":           peers.AzuriteAccount,
		"adls.account-key":            peers.AzuriteKey,
		"adls.blob-storage-authority": address,
		"adls.dfs-storage-authority":  address,
		"adls.blob-storage-scheme":    "http",
		"adls.dfs-storage-scheme":     "http",
	})
	must(l.t, err)
	l.env = append(l.env, "ICEBERG_PROPERTIES="+string(properties))
}

func TestEncryption(t *testing.T) {
	l := newLake(t)
	l.run("topic create views")
	l.run("produce views", "a")
	l.expectStop("--topics views --kms-key-id "+peers.MinIOKey, "cannot be encrypted")

	server := peers.StartMinIO(t)
	l.env = append(server.Env(), "AWS_ENDPOINT_URL="+server.Endpoint)
	l.target = "--warehouse " + server.URL("directory")
	l.catchUp("--topics views --kms-key-id " + peers.MinIOKey)
	l.useVendingCatalog(server.URL("catalog"), map[string]string{"s3.sse.type": "kms", "s3.sse.key": peers.MinIOKey})
	l.catchUp("--topics views=vended")
	l.catchUp("--topics views=flag --encryption AES256")

	client := server.Client(t)
	for prefix, want := range map[string]string{
		"directory/":           "aws:kms",
		"catalog/lake/vended/": "aws:kms",
		"catalog/lake/flag/":   "AES256",
	} {
		objects := 0
		listing := minio.ListObjectsOptions{Prefix: prefix, Recursive: true}
		for object := range client.ListObjectsIter(t.Context(), server.Bucket, listing) {
			objects++
			info, err := client.StatObject(t.Context(), server.Bucket, object.Key, minio.StatObjectOptions{})
			if got := info.Metadata.Get("X-Amz-Server-Side-Encryption"); got != want {
				t.Errorf("%s has the encryption %q, want %s; error %v", object.Key, got, want, err)
			}
		}
		if objects == 0 {
			t.Errorf("%s is empty", prefix)
		}
	}
}
