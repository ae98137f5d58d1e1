package admin

import (
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/wire"
)

// User is a user with SCRAM credentials.
type User struct {
	Name        string       `json:"name"`
	Credentials []Credential `json:"credentials"`
}

// Credential describes a user's credential for one mechanism.
type Credential struct {
	Mechanism  string `json:"mechanism"` // SCRAM-SHA-256 or SCRAM-SHA-512
	Iterations int32  `json:"iterations"`
}

var scramMechanisms = map[string]kadm.ScramMechanism{
	"SCRAM-SHA-256": kadm.ScramSha256,
	"SCRAM-SHA-512": kadm.ScramSha512,
}

// ErrUnknownUser is wrapped by the error for a user that has no SCRAM credentials.
var ErrUnknownUser = errors.New("unknown user")

// ListUsers returns the users with SCRAM credentials, sorted by name.
func (cl *Client) ListUsers(ctx context.Context) ([]User, error) {
	described, err := cl.Kadm.DescribeUserSCRAMs(ctx)
	if err != nil {
		return nil, Translate(err)
	}
	users := []User{}
	for _, d := range described.Sorted() {
		if d.Err != nil {
			return nil, TranslateError(d.Err, "" /* topic */, d.ErrMessage)
		}
		users = append(users, newUser(d))
	}
	return users, nil
}

// DescribeUser returns one user. The error wraps ErrUnknownUser if it does not exist.
func (cl *Client) DescribeUser(ctx context.Context, name string) (User, error) {
	described, err := cl.Kadm.DescribeUserSCRAMs(ctx, name)
	switch d := described[name]; {
	case err != nil:
		return User{}, Translate(err)
	case errors.Is(d.Err, kerr.ResourceNotFound):
		return User{}, &Error{
			Message: fmt.Sprintf("user %s does not exist", name),
			Hint:    "list users with: moldau user list",
			Err:     ErrUnknownUser,
		}
	default:
		return newUser(d), TranslateError(d.Err, "" /* topic */, d.ErrMessage)
	}
}

func newUser(d kadm.DescribedUserSCRAM) User {
	u := User{Name: d.User}
	for _, c := range d.CredInfos {
		u.Credentials = append(u.Credentials, Credential{c.Mechanism.String(), c.Iterations})
	}
	return u
}

// The range of SCRAM hash iterations that Kafka accepts. The minimum is also the default.
const IterationsMin, IterationsMax = 4096, 16384

// CheckUserName rejects a principal in the place of a user name. The brokers would accept it, but it
// would not apply to that principal.
func CheckUserName(name string) error {
	if bare, ok := strings.CutPrefix(name, "User:"); ok {
		return &Error{Message: fmt.Sprintf("%s is a principal; the name of the user is %s", name, bare)}
	}
	return nil
}

// PasswordOptions configure Client.SetPassword.
type PasswordOptions struct {
	Create bool // the user must not exist yet; otherwise it must exist
	// Mechanisms may be empty. A user then keeps its mechanisms, and a new one gets both.
	Mechanisms []string
	// Iterations may be 0. A credential then keeps its count, and a new one gets IterationsMin.
	Iterations int32
}

// SetPassword creates a user, or replaces all credentials of an existing one. It calls getPassword only
// after its checks, so that nobody types a password in vain.
func (cl *Client) SetPassword(
	ctx context.Context, name string, getPassword func() (string, error), o PasswordOptions,
) (User, error) {
	if name == "" {
		return User{}, &Error{Message: "the name of the user is empty"}
	}
	// An existing user may have such a name, and must be able to change its password.
	if err := CheckUserName(name); err != nil && o.Create {
		return User{}, err
	}
	before, err := cl.DescribeUser(ctx, name)
	switch {
	case o.Create && err == nil:
		return User{}, &Error{
			Message: fmt.Sprintf("user %s already exists", name),
			Hint:    "change its password with: moldau user set-password " + humanize.ShellWord(name),
		}
	case o.Create && errors.Is(err, ErrUnknownUser):
		before = User{Name: name}
	case err != nil:
		return User{}, err
	}
	password, err := getPassword()
	if err != nil {
		return User{}, err
	}
	if password == "" {
		return User{}, &Error{Message: "the password is empty"}
	}
	after := User{Name: name, Credentials: o.credentials(before.Credentials)}
	return after, cl.ReplaceCredentials(ctx, before, after.Credentials, password)
}

// credentials returns the credentials that replace the existing ones.
func (o PasswordOptions) credentials(existing []Credential) (credentials []Credential) {
	for _, mechanism := range slices.Sorted(maps.Keys(scramMechanisms)) {
		at := slices.IndexFunc(existing, func(c Credential) bool { return c.Mechanism == mechanism })
		wanted := slices.Contains(o.Mechanisms, mechanism)
		if len(o.Mechanisms) == 0 {
			wanted = at >= 0 || len(existing) == 0
		}
		if !wanted {
			continue
		}
		c := Credential{Mechanism: mechanism, Iterations: max(o.Iterations, IterationsMin)}
		if at >= 0 && o.Iterations == 0 {
			c.Iterations = existing[at].Iterations
		}
		credentials = append(credentials, c)
	}
	return credentials
}

// DeleteUser deletes all SCRAM credentials of a user. Its ACLs and quotas remain.
func (cl *Client) DeleteUser(ctx context.Context, name string) error {
	user, err := cl.DescribeUser(ctx, name)
	if err != nil {
		return err
	}
	return cl.ReplaceCredentials(ctx, user, nil /* after */, "" /* password */)
}

// ReplaceCredentials changes the credentials of a user from those of before to the given ones, all
// with the same password. With no credentials, it deletes the user.
//
// The change is atomic, except with Apache Kafka and earlier releases, which take one credential per request.
func (cl *Client) ReplaceCredentials(ctx context.Context, before User, after []Credential, password string) error {
	var steps []kmsg.AlterUserSCRAMCredentialsRequest
	var all kmsg.AlterUserSCRAMCredentialsRequest
	all.UnknownTags.Set(wire.AllMechanismsTag, []byte{})
	for _, c := range after {
		upsertion, err := newUpsertion(before.Name, c, password)
		if err != nil {
			return err
		}
		all.Upsertions = append(all.Upsertions, upsertion)
		steps = append(steps, kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: all.Upsertions[len(all.Upsertions)-1:]})
	}
	for _, c := range before.Credentials {
		if slices.ContainsFunc(after, func(kept Credential) bool { return kept.Mechanism == c.Mechanism }) {
			continue
		}
		deletion := kmsg.AlterUserSCRAMCredentialsRequestDeletion{
			Name:      before.Name,
			Mechanism: int8(scramMechanisms[c.Mechanism]),
		}
		all.Deletions = append(all.Deletions, deletion)
		steps = append(steps, kmsg.AlterUserSCRAMCredentialsRequest{Deletions: all.Deletions[len(all.Deletions)-1:]})
	}
	err := cl.alterUser(ctx, &all)
	if errors.Is(err, kerr.DuplicateResource) {
		err = cl.alterUserInSteps(ctx, steps)
	}
	if err != nil {
		return fmt.Errorf("change the credentials of user %s: %w", before.Name, err)
	}
	// The wait may open connections. If an existing user is the caller, those would log in with the
	// old password and fail, so only the creation of a user waits.
	if len(before.Credentials) == 0 {
		cl.AwaitPropagation(ctx) // until every live broker knows the new user
	}
	return nil
}

// newUpsertion derives the salted password of RFC 5802.
func newUpsertion(user string, c Credential, password string) (kmsg.AlterUserSCRAMCredentialsRequestUpsertion, error) {
	mechanism := scramMechanisms[c.Mechanism]
	newHash := sha256.New
	if mechanism == kadm.ScramSha512 {
		newHash = sha512.New
	}
	salt := []byte(rand.Text())
	salted, err := pbkdf2.Key(newHash, password, salt, int(c.Iterations), newHash().Size())
	return kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		Name:           user,
		Mechanism:      int8(mechanism),
		Iterations:     c.Iterations,
		Salt:           salt,
		SaltedPassword: salted,
	}, err
}

func (cl *Client) alterUserInSteps(ctx context.Context, steps []kmsg.AlterUserSCRAMCredentialsRequest) error {
	for i := range steps {
		err := cl.alterUser(ctx, &steps[i])
		if err != nil && i > 0 {
			return fmt.Errorf("only some mechanisms have changed, so repeat this: %w", err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (cl *Client) alterUser(ctx context.Context, req *kmsg.AlterUserSCRAMCredentialsRequest) error {
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return Translate(err)
	}
	for _, r := range resp.Results { // of one user
		var message string
		if r.ErrorMessage != nil {
			message = *r.ErrorMessage
		}
		if err := translateAlterError(kerr.ErrorForCode(r.ErrorCode), message); err != nil {
			return err
		}
	}
	return nil
}

// translateAlterError words the error of a change of users or quotas. It prefers the broker's
// message.
func translateAlterError(err error, message string) error {
	code, isFromBroker := errors.AsType[*kerr.Error](err)
	// A missing permission gets the usual wording, which has a hint.
	if isFromBroker && message != "" && code != kerr.ClusterAuthorizationFailed {
		return &Error{Message: fmt.Sprintf("%s (%s)", message, code.Message), Err: err}
	}
	return Translate(err)
}
