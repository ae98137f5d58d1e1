package command

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// RegisterEncryptionFlags adds the flags of a command that writes to S3.
func RegisterEncryptionFlags(cmd *cobra.Command, encryption, kmsKey *string) {
	cmd.Flags().StringVar(encryption, "encryption", "", "server-side encryption in S3: AES256, aws:kms or aws:kms:dsse")
	cmd.Flags().StringVar(kmsKey, "kms-key-id", "", "ID, ARN or alias of the KMS key that encrypts the objects in S3")
}

// ParsePartitions parses partition numbers and ranges into a sorted list without duplicates. An
// empty list yields nil, which means all partitions.
func ParsePartitions(list []string) ([]int32, error) {
	var partitions []int32
	for _, item := range list {
		low, high, ranged := strings.Cut(item, "-")
		from, err := strconv.ParseInt(low, 10, 32)
		to := from
		if err == nil && ranged {
			to, err = strconv.ParseInt(high, 10, 32)
		}
		const rangeWidthMax = 100_000 // keeps a typo from exhausting the memory
		if err != nil || from < 0 || to < from || to-from > rangeWidthMax {
			return nil, fmt.Errorf("invalid partition %q: expected a number or a range such as 2-4", item)
		}
		for p := from; p <= to; p++ {
			partitions = append(partitions, int32(p))
		}
	}
	slices.Sort(partitions)
	return slices.Compact(partitions), nil
}

// enumFlag is a flag value that must be one of a fixed set of strings.
type enumFlag struct {
	value   *string
	allowed []string
}

// NewEnumFlag returns a flag value that must be one of allowed. It sets *value to def.
func NewEnumFlag(value *string, def string, allowed ...string) pflag.Value {
	*value = def
	return &enumFlag{value, allowed}
}

func (f *enumFlag) String() string { return *f.value }

func (f *enumFlag) Type() string { return strings.Join(f.allowed, "|") }

func (f *enumFlag) Set(s string) error {
	if !slices.Contains(f.allowed, s) {
		return fmt.Errorf("must be one of %s", strings.Join(f.allowed, ", "))
	}
	*f.value = s
	return nil
}

// enumListFlag is a flag value that collects strings from a fixed set, ignoring case. Values may be
// comma-separated, and the flag may be repeated.
type enumListFlag struct {
	values  *[]string
	allowed []string
}

// NewEnumListFlag returns a flag value that collects some of allowed, ignoring case.
func NewEnumListFlag(values *[]string, allowed ...string) pflag.Value {
	return &enumListFlag{values, allowed}
}

func (f *enumListFlag) String() string { return strings.Join(*f.values, ",") }

func (f *enumListFlag) Type() string { return "strings" }

func (f *enumListFlag) Set(s string) error {
	for _, word := range strings.Split(s, ",") {
		i := slices.IndexFunc(f.allowed, func(a string) bool { return strings.EqualFold(a, strings.TrimSpace(word)) })
		if i < 0 {
			return fmt.Errorf("%q is not one of %s", word, strings.Join(f.allowed, ", "))
		}
		*f.values = append(*f.values, f.allowed[i])
	}
	return nil
}
