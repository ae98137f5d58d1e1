// Package kerberos implements both sides of the SASL mechanism GSSAPI (RFC 4752) with Kerberos 5
// (RFC 4121), without a security layer. gokrb5 provides the messages, the ciphers and the client of the
// KDC. The checks of a ticket are made here (docs/internals/security.md).
//
// An exchange has these steps:
//
//  1. The client sends its ticket, and an authenticator that proves that it has the ticket's key.
//  2. If the client has asked for mutual authentication, the server answers with a new random key, and
//     the client acknowledges that with an empty token.
//  3. The server offers its security layers in a signed token.
//  4. The client chooses one in a signed token.
//
// With step 2, a recorded exchange is useless, because the last token must be signed with the new key.
// Without it, nothing in the client's tokens depends on the server, so a [ReplayCache] must reject them.
// The server cannot avoid the cache: only the client can ask for step 2, and a random value in the
// offer would not help, because the Java client does not repeat it in its choice.
package kerberos

import (
	"bytes"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/types"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// tokenBytesMax limits a token. Active Directory's tickets have up to 48,000 bytes.
	tokenBytesMax = 64 << 10
	// fileBytesMax limits a keytab, a ticket cache and krb5.conf.
	fileBytesMax = 16 << 20

	// The tokens of steps 1 and 2 start with the object identifier of Kerberos 5, and then their kind.
	mechanismOID  = "\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02"
	requestPrefix = mechanismOID + "\x01\x00"
	replyPrefix   = mechanismOID + "\x02\x00"

	// The checksum of an authenticator carries the flags of the context (RFC 4121, section 4.1.1).
	checksumBytes       = 24
	checksumFlagsOffset = 20

	// The flags of the signed tokens.
	sentByAcceptor     = 1
	usesAcceptorSubkey = 4

	// noSecurityLayer is a bit of the first byte of an offer or a choice. The size of the layer's buffers
	// follows in three bytes, and then in a choice the authorization ID.
	noSecurityLayer = 1
	layerBytes      = 4
)

var errMalformed = errors.New("malformed message: expected a Kerberos 5 token")

// recoverAs turns a panic into the error cause. gokrb5 indexes its input without checking the length.
func recoverAs(err *error, cause error) {
	if recover() != nil {
		*err = cause
	}
}

// frame adds the header of RFC 2743, section 3.1, to a Kerberos message.
func frame(prefix string, message []byte) ([]byte, error) {
	return asn1.Marshal(asn1.RawValue{
		Class:      asn1.ClassApplication,
		IsCompound: true,
		Bytes:      append([]byte(prefix), message...),
	})
}

func unframe(prefix string, token []byte) ([]byte, error) {
	var outer asn1.RawValue
	if _, err := asn1.Unmarshal(token, &outer); err != nil {
		return nil, errMalformed
	}
	message, hasPrefix := bytes.CutPrefix(outer.Bytes, []byte(prefix))
	if outer.Class != asn1.ClassApplication || !hasPrefix {
		return nil, errMalformed
	}
	return message, nil
}

// signer creates and verifies the tokens of steps 3 and 4.
type signer struct {
	key      types.EncryptionKey
	flags    byte   // the flags of the token that this side signs
	sequence uint64 // the sequence number of that token
}

func keyUsageOf(flags byte) uint32 {
	if flags&sentByAcceptor != 0 {
		return keyusage.GSSAPI_ACCEPTOR_SEAL
	}
	return keyusage.GSSAPI_INITIATOR_SEAL
}

func (s *signer) sign(payload []byte) ([]byte, error) {
	token := gssapi.WrapToken{Flags: s.flags, SndSeqNum: s.sequence, Payload: payload}
	if err := token.SetCheckSum(s.key, keyUsageOf(s.flags)); err != nil {
		return nil, err
	}
	token.EC = uint16(len(token.CheckSum)) // the "extra count" field holds the checksum's length
	return token.Marshal()
}

// verify returns the payload of the other side's token.
func (s *signer) verify(encoded []byte) ([]byte, error) {
	var token gssapi.WrapToken
	isInitiator := s.flags&sentByAcceptor == 0
	if token.Unmarshal(encoded, isInitiator) != nil {
		return nil, errMalformed
	}
	// Windows and Heimdal rotate the bytes after the header to the right (RFC 4121, section 4.2.5).
	if body := encoded[gssapi.HdrLen:]; len(body) > 0 {
		by := int(token.RRC) % len(body) // RRC is the "right rotation count"; undo the rotation
		body = slices.Concat(body[by:], body[:by])
		token.Payload, token.CheckSum = body[:len(token.Payload)], body[len(token.Payload):]
	}
	// The library's error would reveal the right checksum.
	if isValid, _ := token.Verify(s.key, keyUsageOf(token.Flags)); !isValid {
		return nil, errors.New("the signature of the token is wrong; the login may be a replay")
	}
	if len(token.Payload) < layerBytes {
		return nil, errMalformed
	}
	return token.Payload, nil
}

// checkKey accepts only AES session keys. Older types such as RC4 and triple DES are deprecated
// (RFC 8429), and their signed tokens have another format.
func checkKey(key types.EncryptionKey) error {
	if slices.Contains(aesTypes, key.KeyType) {
		return nil
	}
	return fmt.Errorf("the session key has encryption type %d; enable AES for the service's principal", key.KeyType)
}

// encrypt encodes and encrypts the secret part of a message.
func encrypt(part any, applicationTag int, key types.EncryptionKey, usage uint32) (types.EncryptedData, error) {
	plain, err := encode(part, applicationTag)
	if err != nil {
		return types.EncryptedData{}, err
	}
	return crypto.GetEncryptedData(plain, key, usage, 0 /* key version */)
}

func encode(message any, applicationTag int) ([]byte, error) {
	return asn1.MarshalWithParams(message, fmt.Sprintf("application,explicit,tag:%d", applicationTag))
}

func readKeytab(fsys env.FS, path string) (_ *keytab.Keytab, err error) {
	content, err := env.ReadFile(fsys, path, fileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("cannot read the keytab: %w", err)
	}
	invalid := fmt.Errorf("%s is not a complete keytab", path) // the library's error quotes the keys
	defer recoverAs(&err, invalid)
	keys := keytab.New()
	if keys.Unmarshal(content) != nil {
		return nil, invalid
	}
	return keys, nil
}
