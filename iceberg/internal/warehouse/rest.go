package warehouse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/catalog/rest"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/store/objectstore"
)

const catalogTimeout = time.Minute

type restCatalog struct {
	login *restLogin
	*refusals
	options    []Option
	isGlue     bool
	s3Endpoint string // of the configuration, or ""
}

// OpenREST connects to a REST catalog. name selects one of its warehouses, and may be empty.
func OpenREST(
	ctx context.Context, address, name string, properties map[string]string, options ...Option,
) (Warehouse, error) {
	u, err := url.Parse(address)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") {
		return nil, connector.Stopf("use one like https://catalog.example.com", "--catalog is no HTTP URL")
	}
	encryption, kmsKey, err := parseEncryption(properties)
	if err != nil {
		return nil, err
	}
	options = append([]Option{WithEncryption(encryption, kmsKey)}, options...) // no table can turn it off
	registerBuckets()
	all := iceberg.Properties{}
	maps.Copy(all, properties)
	all["type"] = "rest"
	all["uri"] = address
	all["warehouse"] = cmp.Or(name, all["warehouse"])
	login, err := logIn(ctx, all)
	if err != nil {
		return nil, err
	}
	return restCatalog{
		login:      login,
		refusals:   new(refusals),
		options:    options,
		isGlue:     properties["rest.signing-name"] == "glue",
		s3Endpoint: properties[icebergio.S3EndpointURL],
	}, nil
}

func (c restCatalog) Close() error { return c.login.client().Close() }

func (c restCatalog) Create(ctx context.Context, name string, d Definition) error {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	id := catalog.ToIdentifier(name)
	client := c.login.client() // the load that has missed the table has just used it
	// This fails if the namespace exists, and a user who may create tables may not be allowed to try.
	namespaceErr := client.CreateNamespace(ctx, catalog.NamespaceFromIdent(id), iceberg.Properties{})
	location, err := c.chooseLocation(ctx, client, id)
	if err == nil {
		_, err = client.CreateTable(ctx, id, d.Schema,
			catalog.WithLocation(location), catalog.WithPartitionSpec(d.Spec), catalog.WithProperties(d.Properties))
	}
	switch {
	case c.isGlue && location == "" && errors.Is(err, rest.ErrBadRequest):
		return connector.Stopf("give the Glue database a location in S3",
			"the database of the table %s has no location, and Glue refuses the table: %v", name, err)
	case errors.Is(err, catalog.ErrTableAlreadyExists):
		return ErrConflict
	case errors.Is(err, catalog.ErrNoSuchNamespace):
		return cmp.Or(namespaceErr, err)
	}
	return err
}

// chooseLocation returns the folder of a new table, or nothing if the catalog chooses it. Only Glue
// leaves that to its client, except for the databases of S3 Tables, which have no location.
func (c restCatalog) chooseLocation(ctx context.Context, client *rest.Catalog, id table.Identifier) (string, error) {
	if !c.isGlue {
		return "", nil
	}
	namespace, err := client.LoadNamespaceProperties(ctx, catalog.NamespaceFromIdent(id))
	parent := cmp.Or(namespace["location"], namespace["locationUri"])
	if err != nil || parent == "" {
		return "", err
	}
	return strings.TrimRight(parent, "/") + "/" + id[len(id)-1], nil
}

func (c restCatalog) Load(ctx context.Context, name string) (*table.Table, error) {
	return c.LoadTable(ctx, catalog.ToIdentifier(name))
}

// LoadTable implements table.CatalogIO.
func (c restCatalog) LoadTable(ctx context.Context, id table.Identifier) (*table.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	var t *table.Table
	err := c.login.call(ctx, func(client *rest.Catalog) (err error) {
		t, err = client.LoadTable(ctx, id)
		return err
	})
	if errors.Is(err, catalog.ErrNoSuchNamespace) {
		return nil, catalog.ErrNoSuchTable
	}
	if err != nil {
		return nil, err
	}
	if err := checkNoEndpoint(t.Properties(), c.s3Endpoint); err != nil {
		return nil, err
	}
	files := func(ctx context.Context) (icebergio.IO, error) {
		if !isBucket(t.Location()) {
			return openFiles(t.Location(), applyOptions(objectstore.Options{}, c.options))
		}
		// This renews the credentials that the catalog has vended.
		return t.FS(context.WithValue(ctx, optionsKey{}, c.options))
	}
	files = c.watch(strings.Join(id, "."), files)
	if _, err := files(ctx); err != nil { // wrong settings stop the table before it has records
		return nil, err
	}
	return table.New(id, t.Metadata(), t.MetadataLocation(), files, c), nil
}

// CommitTable implements table.CatalogIO.
func (c restCatalog) CommitTable(
	ctx context.Context, id table.Identifier, requirements []table.Requirement, updates []table.Update,
) (metadata table.Metadata, location string, err error) {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	err = c.login.call(ctx, func(client *rest.Catalog) (err error) {
		metadata, location, err = client.CommitTable(ctx, id, requirements, updates)
		return err
	})
	if errors.Is(err, table.ErrCommitFailed) {
		err = fmt.Errorf("%w: %v", ErrConflict, err)
	}
	return metadata, location, err
}
