package operator

import (
	"slices"
	"time"
)

// Role is what a person may do. Each role includes those before it.
type Role string

const (
	// Read: see transactions, locks, services and settings.
	Read Role = "read"
	// Operate: act on transactions.
	Operate Role = "operate"
	// Administer: change accounts, and end the sessions and tokens of others.
	Administer Role = "administer"
)

// Roles are all roles, each of which includes those before it.
var Roles = []Role{Read, Operate, Administer}

// Includes reports whether a person with the role may do what needs another one.
func (r Role) Includes(needed Role) bool {
	return slices.Contains(Roles, r) && slices.Index(Roles, r) >= slices.Index(Roles, needed)
}

// Changes of accounts and credentials, as the audit record names them.
const (
	AddAccount     Kind = "add-account"
	ChangeRole     Kind = "change-role"
	ChangePassword Kind = "change-password"
	RemoveAccount  Kind = "remove-account"
	AddToken       Kind = "add-token"
	RemoveToken    Kind = "remove-token"
	// ChangeCredentials is about applications, in the credentials-file of the server that From names.
	ChangeCredentials Kind = "change-credentials"
)

// Self is the person who asks, as the server knows them.
type Self struct {
	// Protected reports whether the server has accounts: people have to log in then.
	Protected bool `json:"protected"`
	// Name and Role are absent if nobody has logged in.
	Name string `json:"name,omitempty"`
	Role Role   `json:"role,omitempty"`
	// Local reports whether the person has an account at this server, with a password.
	Local bool `json:"local,omitempty"`
	// SignOn is the address of the page at which people log in with OpenID Connect, if they can.
	SignOn string `json:"signOn,omitempty"`
	// FirstToken is the file, on the server's machine, with the token that makes the first account.
	FirstToken string `json:"firstToken,omitempty"`
}

// Login is a name with its password.
type Login struct {
	Name     string `json:"name"`
	Password string `json:"password"`
}

// FirstAccount makes an administrator with the token that the server left in a file.
type FirstAccount struct {
	Token    string `json:"token"`
	Name     string `json:"name"`
	Password string `json:"password"`
}

// NewPassword replaces the password of the person who asks.
type NewPassword struct {
	Old string `json:"old"`
	New string `json:"new"`
}

// Account is a person with a password at this server.
type Account struct {
	Name string `json:"name"`
	Role Role   `json:"role"`
	// Revision counts the changes of the account.
	Revision uint64 `json:"revision"`
	// Sessions counts those that are open.
	Sessions int `json:"sessions"`
}

// NewAccount is an account to add.
type NewAccount struct {
	Name     string `json:"name"`
	Role     Role   `json:"role"`
	Password string `json:"password"`
}

// AccountChange changes an account; what is absent stays.
type AccountChange struct {
	Role Role `json:"role,omitempty"`
	// Password, if there is one, also ends the account's sessions and tokens.
	Password string `json:"password,omitempty"`
	// Revision, if not 0, is the revision that the administrator has seen.
	Revision uint64 `json:"revision,omitempty"`
}

// Token is an access token for commands and scripts, without its secret.
type Token struct {
	ID string `json:"id"`
	// About says what it is for, Name whose it is.
	About string    `json:"about"`
	Name  string    `json:"name"`
	Role  Role      `json:"role"`
	Made  time.Time `json:"made"`
	Ends  time.Time `json:"ends"`
}

// NewToken is a token to make.
type NewToken struct {
	About string `json:"about"`
	// Role is at most that of the person who makes it, which it has unless told.
	Role Role `json:"role,omitempty"`
	// Days is how long it is valid: 90 unless told, up to 366.
	Days int `json:"days,omitempty"`
}

// MadeToken has the secret, which the server does not keep and never tells again.
type MadeToken struct {
	Token
	Secret string `json:"secret"`
}

// Done is the answer to a request that leaves nothing to tell.
type Done struct {
	Done bool `json:"done"`
}
