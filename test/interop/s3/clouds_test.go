package s3

import (
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/storetest"
	"github.com/moldau/moldau/test/support/peers"
)

func TestObjectStoreInClouds(t *testing.T) {
	peers.ForEachCloud(t, func(t *testing.T, cloud peers.Cloud) {
		cloud.Setenv(t)
		testRealBucket(t, cloud.URL("a/prefix"))
		if left := storetest.List(t, open(t, cloud.URL(""), ""), ""); len(left) > 0 {
			t.Errorf("the test has left %v", left)
		}
		t.Run("Pages", func(t *testing.T) { testPages(t, open(t, cloud.URL("pages"), "")) })
		t.Run("MissingBucket", func(t *testing.T) {
			expectFailures(t, strings.Replace(cloud.URL(""), peers.CloudBucket, "absent", 1), objectstore.ErrNoBucket)
		})
		if !cloud.IsAzure { // fake-gcs-server has no authentication
			return
		}
		const variable = "AZURE_STORAGE_CONNECTION_STRING"
		t.Run("WrongKey", func(t *testing.T) {
			t.Setenv(variable, strings.Replace(os.Getenv(variable), peers.AzuriteKey, "d3Jvbmc=", 1))
			// Azurite sends AuthorizationFailure, where Azure documents AuthenticationFailed.
			expectFailures(t, cloud.URL(""), objectstore.ErrPermission)
		})
		t.Run("SAS", func(t *testing.T) {
			t.Setenv(variable,
				"BlobEndpoint="+cloud.Endpoint+"/"+peers.AzuriteAccount+";SharedAccessSignature="+peers.AzuriteSAS(t))
			testRealBucket(t, cloud.URL("sas"))
		})
	})
}

func expectFailures(t *testing.T, url string, want error) {
	s := open(t, url, "")
	_, statErr := s.Stat(t.Context(), "key")
	for operation, err := range map[string]error{
		"check":  objectstore.Check(t.Context(), s, "1"),
		"stat":   statErr,
		"get":    objectstore.ReadAt(t.Context(), s, "key", make([]byte, 1), 0),
		"delete": s.Delete(t.Context(), "key"),
	} {
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", operation, err, want)
		}
	}
}

// TestRealBucket lets the owner of a bucket test it with the credentials of this machine.
func TestRealBucket(t *testing.T) {
	url := os.Getenv("MOLDAU_TEST_BUCKET")
	if url == "" {
		t.Skip("set MOLDAU_TEST_BUCKET to an s3://, gs:// or abfss:// URL")
	}
	testRealBucket(t, url)
}

// testRealBucket works in a new folder below url, and deletes its objects.
func testRealBucket(t *testing.T, url string) {
	b, ok := open(t, strings.TrimRight(url, "/")+"/moldau-test-"+rand.Text(), "").(objectstore.Bucket)
	if !ok {
		t.Fatalf("%s is no bucket", url)
	}
	if err := objectstore.Check(t.Context(), b, "first"); err != nil {
		t.Fatal(err)
	}
	storetest.RunBucket(t, b)
	if err := b.Put(t.Context(), "changed", &changingReader{}, 1<<20); err == nil {
		t.Error("Put has confirmed content that differs from its checksum")
	}
	for key := range storetest.List(t, b, "") {
		if err := b.Delete(t.Context(), key); err != nil {
			t.Error(err)
		}
	}
}
