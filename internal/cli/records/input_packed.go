package records

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/gzip"

	"github.com/moldau/moldau/internal/client/admin"
)

const gzipMagic = "\x1f\x8b"

// packedFormats are the files that are given to `produce` by mistake. No text starts like one of them.
var packedFormats = []struct {
	offset            int
	magic, name, hint string
}{
	{magic: "\x28\xb5\x2f\xfd", name: "compressed with zstd", hint: "pipe it through zstd -dc"},
	{magic: "\xfd7zXZ\x00", name: "compressed with xz", hint: "pipe it through xz -dc"},
	{magic: "\x04\x22\x4d\x18", name: "compressed with lz4", hint: "pipe it through lz4 -dc"},
	{magic: "\xff\x06\x00\x00sNaPpY", name: "compressed with snappy", hint: "unpack it first"},
	{offset: len("BZh9"), magic: "1AY&SY", name: "compressed with bzip2", hint: "pipe it through bzip2 -dc"},
	{magic: gzipMagic, name: "compressed twice", hint: "pipe it through gzip -dc"},
	{magic: "PK\x03\x04", name: "a zip archive or a workbook", hint: "unpack it, or save the sheet as CSV"},
	{magic: "\xd0\xcf\x11\xe0", name: "a workbook", hint: "save the sheet as CSV"},
	{magic: "7z\xbc\xaf", name: "a 7z archive", hint: "unpack it first"},
	{offset: 257, magic: "ustar\x00", name: "a tar archive", hint: "unpack it first"},
	{offset: 257, magic: "ustar  \x00", name: "a tar archive", hint: "unpack it first"},
	{magic: "PAR1\x15", name: "a Parquet file", hint: "export it as CSV or JSON Lines"},
	{magic: "Obj\x01", name: "an Avro container file", hint: "export it as JSON Lines"},
}

// unpack returns the content of in, which may be compressed with gzip. It refuses other packed formats,
// whose bytes would become records.
func unpack(in *bufio.Reader) (content io.Reader, isCompressed bool, err error) {
	start, err := peekStart(in)
	if err != nil {
		return nil, false, err
	}
	isCompressed = bytes.HasPrefix(start, []byte(gzipMagic))
	if isCompressed {
		unzipped, err := gzip.NewReader(in)
		if err != nil {
			return nil, true, damagedGzip(err)
		}
		in = bufio.NewReader(readFunc(func(b []byte) (int, error) {
			n, err := unzipped.Read(b)
			return n, damagedGzip(err)
		}))
		if start, err = peekStart(in); err != nil {
			return nil, true, err
		}
	}
	for _, f := range packedFormats {
		if len(start) > f.offset && bytes.HasPrefix(start[f.offset:], []byte(f.magic)) {
			return nil, isCompressed, &admin.Error{Message: "the input is " + f.name, Hint: f.hint}
		}
	}
	return in, isCompressed, nil
}

// peekStart returns what one read yields, because another could wait for a terminal's second line.
func peekStart(in *bufio.Reader) ([]byte, error) {
	if _, err := in.Peek(1); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return in.Peek(in.Buffered())
}

func damagedGzip(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return fmt.Errorf("the gzip data is damaged or incomplete: %w", err)
}
