package peers

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"

	"github.com/moldau/moldau/test/support/long"
)

const (
	azuriteVersion = "3.37.0"
	fakeGCSVersion = "v1.56.1"

	// AzuriteAccount and AzuriteKey belong to the only storage account of Azurite.
	AzuriteAccount = "acme"
	AzuriteKey     = "dGVzdA=="
	// CloudBucket is the name of the bucket or container of a Cloud.
	CloudBucket = "moldau"
)

// Cloud is an emulator of Azure Blob Storage or Google Cloud Storage on a loopback port, with one
// empty bucket.
type Cloud struct {
	Endpoint string // http://127.0.0.1:PORT
	IsAzure  bool
}

// ForEachCloud runs test with Azurite and with fake-gcs-server, in `make test-long`.
func ForEachCloud(t *testing.T, test func(*testing.T, Cloud)) {
	if !long.IsOn() {
		t.Skip("run `make test-long` to test with the emulators of Azure and Google Cloud")
	}
	t.Run("Azurite", func(t *testing.T) { test(t, startAzurite(t)) })
	t.Run("FakeGCS", func(t *testing.T) { test(t, startFakeGCS(t)) })
}

func startAzurite(t *testing.T) Cloud {
	dir := installEmulator(t, "azurite-"+azuriteVersion, "npm", "install", "--prefix=.", "--no-audit", "--no-fund",
		"--ignore-scripts", "--loglevel=error", "azurite@"+azuriteVersion)
	port := fmt.Sprint(freePorts(t, 1)[0])
	c := Cloud{Endpoint: "http://127.0.0.1:" + port, IsAzure: true}
	command := exec.Command(filepath.Join(dir, "node_modules", ".bin", "azurite-blob"),
		"--blobHost", "127.0.0.1", "--blobPort", port, "--inMemoryPersistence", "--disableTelemetry", "--silent",
		"--skipApiVersionCheck") // the client in PyArrow is newer than Azurite
	command.Env = append(os.Environ(), "AZURITE_ACCOUNTS="+AzuriteAccount+":"+AzuriteKey)
	account := c.Endpoint + "/" + AzuriteAccount
	runHTTPServer(t, "Azurite", command, account+"?comp=list&"+AzuriteSAS(t))
	client, err := container.NewClientWithNoCredential(account+"/"+CloudBucket+"?"+AzuriteSAS(t), nil)
	if err == nil {
		_, err = client.Create(t.Context(), nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// AzuriteSAS returns a SAS token for the whole account.
func AzuriteSAS(t testing.TB) string {
	key, err := container.NewSharedKeyCredential(AzuriteAccount, AzuriteKey)
	if err != nil {
		t.Fatal(err)
	}
	token, err := sas.AccountSignatureValues{
		ExpiryTime:    time.Now().UTC().Add(24 * time.Hour),
		Permissions:   "rwdlc",
		ResourceTypes: "sco",
	}.SignWithSharedKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return token.Encode()
}

func startFakeGCS(t *testing.T) Cloud {
	dir := installEmulator(t, "fake-gcs-server-"+fakeGCSVersion,
		"go", "install", "github.com/fsouza/fake-gcs-server@"+fakeGCSVersion)
	port := fmt.Sprint(freePorts(t, 1)[0])
	c := Cloud{Endpoint: "http://127.0.0.1:" + port}
	command := exec.Command(filepath.Join(dir, "fake-gcs-server"),
		"-scheme=http", "-host=127.0.0.1", "-port="+port, "-backend=memory", "-log-level=error")
	buckets := c.Endpoint + "/storage/v1/b?project=test"
	runHTTPServer(t, "fake-gcs-server", command, buckets)
	response, err := http.Post(buckets, "application/json", strings.NewReader(`{"name":"`+CloudBucket+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("create the bucket: %s", response.Status)
	}
	return c
}

// installEmulator runs a command once in a directory of the cache, and returns that directory.
func installEmulator(t Owner, name string, args ...string) string {
	dir, err := EnsureCached(name, func(dir string) error {
		command := exec.Command(args[0], args[1:]...)
		command.Dir = dir
		command.Env = append(os.Environ(), "GOBIN="+dir)
		if out, err := command.CombinedOutput(); err != nil {
			return fmt.Errorf("install %s: %w\n%s", name, err, out)
		}
		return nil
	})
	if err != nil {
		SkipOrFail(t, err)
	}
	return dir
}

// URL returns the gs:// or abfss:// URL of a prefix.
func (c Cloud) URL(prefix string) string {
	if c.IsAzure {
		return "abfss://" + CloudBucket + "@" + AzuriteAccount + ".dfs.core.windows.net/" + prefix
	}
	return "gs://" + CloudBucket + "/" + prefix
}

// Env returns the environment variable that directs a process to Endpoint, as NAME=VALUE.
func (c Cloud) Env() string {
	if c.IsAzure {
		return fmt.Sprintf("AZURE_STORAGE_CONNECTION_STRING=AccountName=%s;AccountKey=%s;BlobEndpoint=%s/%[1]s",
			AzuriteAccount, AzuriteKey, c.Endpoint)
	}
	return "STORAGE_EMULATOR_HOST=" + c.Endpoint
}

// Setenv sets Env in this process until the test ends.
func (c Cloud) Setenv(t testing.TB) {
	name, value, _ := strings.Cut(c.Env(), "=")
	t.Setenv(name, value)
}
