package objectstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/moldau/moldau/internal/kit/env"
)

const azureCopyPollInterval = time.Second

// azureService uses the Blob API, which accounts with and without a hierarchical namespace have.
type azureService struct {
	client  *container.Client
	clock   env.Clock
	timeout time.Duration
	host    string
	source  string // of the credentials
}

func (s *azureService) describe() serviceDescription {
	return serviceDescription{host: s.host, source: s.source, role: "Storage Blob Data Contributor"}
}

func (s *azureService) upload(
	ctx context.Context, name string, body *io.SectionReader, checksum []byte, mustBeNew bool,
) error {
	options := blockblob.UploadOptions{TransactionalValidation: blob.TransferValidationTypeMD5(checksum)}
	if mustBeNew {
		isAbsent := &blob.ModifiedAccessConditions{IfNoneMatch: new(azcore.ETagAny)}
		options.AccessConditions = &blob.AccessConditions{ModifiedAccessConditions: isAbsent}
	}
	stored, err := s.client.NewBlockBlobClient(name).Upload(ctx, streaming.NopCloser(body), &options)
	if err == nil && !bytes.Equal(stored.ContentMD5, checksum) {
		return errUnconfirmed
	}
	return convertAzureError(err)
}

func (s *azureService) download(ctx context.Context, name string, offset, length int64) (rangeResponse, error) {
	options := blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: offset, Count: length}}
	r, err := s.client.NewBlobClient(name).DownloadStream(ctx, &options)
	if err != nil {
		return rangeResponse{}, convertAzureError(err)
	}
	response := rangeResponse{body: r.Body, contentLength: -1, contentRange: valueOf(r.ContentRange)}
	if r.ContentLength != nil {
		response.contentLength = *r.ContentLength
	}
	return response, nil
}

func (s *azureService) size(ctx context.Context, name string) (int64, error) {
	properties, err := s.client.NewBlobClient(name).GetProperties(ctx, nil /* options */)
	return valueOf(properties.ContentLength), convertAzureError(err)
}

func (s *azureService) remove(ctx context.Context, name string) error {
	_, err := s.client.NewBlobClient(name).Delete(ctx, nil /* options */)
	return convertAzureError(err)
}

// copy uses the asynchronous operation, because the synchronous one ends at 256 MiB.
func (s *azureService) copy(ctx context.Context, from, to string) error {
	target := s.client.NewBlobClient(to)
	started, err := target.StartCopyFromURL(ctx, s.client.NewBlobClient(from).URL(), nil /* options */)
	if err != nil || valueOf(started.CopyStatus) == blob.CopyStatusTypeSuccess {
		return convertAzureError(err)
	}
	err = s.awaitCopy(ctx, target)
	if err != nil {
		// A pending copy blocks other writes of its target. If this fails, the next one reports that.
		_, _ = target.AbortCopyFromURL(ctx, valueOf(started.CopyID), nil /* options */)
	}
	return err
}

// awaitCopy gives a copy that makes no progress as much time as the slowest write gets.
func (s *azureService) awaitCopy(ctx context.Context, target *blob.Client) error {
	progress := ""
	progressedAt := s.clock.Now()
	for s.clock.Now().Sub(progressedAt) < writeTimeoutFactorMax*s.timeout {
		if err := env.Sleep(ctx, s.clock, azureCopyPollInterval); err != nil {
			return err
		}
		p, err := target.GetProperties(ctx, nil /* options */)
		switch status := valueOf(p.CopyStatus); {
		case err != nil, status == blob.CopyStatusTypeSuccess:
			return convertAzureError(err)
		case status != blob.CopyStatusTypePending:
			return fmt.Errorf("the copy has the status %q: %s", status, valueOf(p.CopyStatusDescription))
		case valueOf(p.CopyProgress) != progress:
			progress = valueOf(p.CopyProgress)
			progressedAt = s.clock.Now()
		}
	}
	return errStalled
}

func (s *azureService) list(
	ctx context.Context, prefix string, recursive bool, token string,
) (page []Object, next string, err error) {
	include := container.ListBlobsInclude{Metadata: true} // for isAzureDirectory
	if recursive {
		options := container.ListBlobsFlatOptions{Prefix: optional(prefix), Marker: optional(token), Include: include}
		r, err := s.client.NewListBlobsFlatPager(&options).NextPage(ctx)
		return convertBlobs(valueOf(r.Segment).BlobItems), valueOf(r.NextMarker), convertAzureError(err)
	}
	options := container.ListBlobsHierarchyOptions{Prefix: optional(prefix), Marker: optional(token), Include: include}
	r, err := s.client.NewListBlobsHierarchyPager("/", &options).NextPage(ctx)
	page = convertBlobs(valueOf(r.Segment).BlobItems)
	for _, folder := range valueOf(r.Segment).BlobPrefixes {
		page = append(page, Object{Key: valueOf(folder.Name)})
	}
	return page, valueOf(r.NextMarker), convertAzureError(err)
}

func convertBlobs(items []*container.BlobItem) (objects []Object) {
	for _, item := range items {
		if !isAzureDirectory(item) {
			p := valueOf(item.Properties)
			objects = append(objects,
				Object{Key: valueOf(item.Name), Size: valueOf(p.ContentLength), Modified: valueOf(p.LastModified)})
		}
	}
	return objects
}

// isAzureDirectory recognizes the empty blob as which a hierarchical namespace lists a directory.
func isAzureDirectory(item *container.BlobItem) bool {
	for name, value := range item.Metadata {
		if strings.EqualFold(name, "hdi_isfolder") {
			return strings.EqualFold(valueOf(value), "true")
		}
	}
	return false
}

// convertAzureError keeps only the code of a response, because its text may quote a signature.
func convertAzureError(err error) error {
	response, ok := errors.AsType[*azcore.ResponseError](err)
	if !ok {
		return err
	}
	r := &rejection{status: response.StatusCode, code: response.ErrorCode, detail: response.ErrorCode}
	switch r.code {
	case "CannotVerifyCopySource": // it has the status of the source
		if r.status == http.StatusNotFound {
			r.kind = ErrNotFound
		}
	case "":
		r.detail = http.StatusText(r.status)
		if r.status == http.StatusNotFound || r.status == http.StatusBadRequest {
			r.kind = ErrEndpoint
		}
	}
	return r
}

// valueOf returns the zero value for a field that a response lacks.
func valueOf[T any](field *T) (value T) {
	if field != nil {
		value = *field
	}
	return value
}

// optional omits an empty parameter from a request.
func optional(parameter string) *string {
	if parameter == "" {
		return nil
	}
	return &parameter
}
