package signon

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/qiao-tx/qiao/server/operator"
)

// This file derives a user's name and role from the claims, the named values that an
// OpenID Connect provider returns about the user. The role claim, such as "groups",
// is the claim whose values Config.Roles maps to roles. The value "*" in that map
// matches every user.

// needsRoleClaim reports whether any role depends on the value of the role claim, rather than being given to all users.
func (p *Provider) needsRoleClaim() bool {
	for _, values := range p.cfg.Roles {
		if len(values) > 0 && !slices.Contains(values, "*") {
			return true
		}
	}
	return false
}

// lacksRoleScope reports whether the provider offers a scope named like the role claim, and Scopes omits it.
func (p *Provider) lacksRoleScope(provider *oidc.Provider) bool {
	var offered struct {
		Scopes []string `json:"scopes_supported"`
	}
	scope := p.cfg.RoleClaim
	if provider.Claims(&offered) != nil {
		return false
	}
	return slices.Contains(offered.Scopes, scope) && !slices.Contains(p.cfg.Scopes, scope)
}

// roleClaim returns the values of the role claim. It looks in the ID token, then in the access token (where Keycloak
// puts roles), and then in UserInfo (where Okta puts groups). If the claim is in none of them, missing explains how to
// fix the configuration.
func (p *Provider) roleClaim(ctx context.Context, provider *oidc.Provider, tokens *oauth2.Token, subject string,
	idClaims map[string]any) (values []string, missing string) {
	name := p.cfg.RoleClaim
	values = claimStrings(idClaims, name)
	if values != nil || !p.needsRoleClaim() {
		return values, ""
	}

	// readFrom sets values from a token or from UserInfo, if that source is about the same user. It reports whether the
	// claim was found.
	readFrom := func(source interface{ Claims(any) error }) bool {
		var claims map[string]any
		if source.Claims(&claims) == nil && claims["sub"] == subject {
			values = claimStrings(claims, name)
		}
		return values != nil
	}
	// Skip the audience check, because an access token's audience is an API and not this client. That is safe, because
	// the provider has just returned the token for this login.
	access, err := provider.Verifier(&oidc.Config{SkipClientIDCheck: true}).Verify(ctx, tokens.AccessToken)
	if err == nil && readFrom(access) {
		return values, ""
	}
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(tokens))
	if err == nil && readFrom(info) {
		return values, ""
	}

	missing = fmt.Sprintf("the OpenID Connect provider sent no claim %q", name)
	switch {
	case claimStrings(idClaims, "_claim_names."+name) != nil:
		return nil, missing + ", only a reference to it, as Entra ID does above 200 groups: " +
			"have it send only the groups assigned to this application, or use app roles and sign-on.role-claim: roles"
	case err != nil && provider.UserInfoEndpoint() != "":
		missing += ", and the request for UserInfo failed" // Omit err, because the response may quote the access token.
	}
	return nil, missing + ": check sign-on.role-claim, sign-on.scopes, and the claims that the provider gives this client"
}

// maxNameLength is the maximum length of a user's name, in bytes.
const maxNameLength = 200

// nameAndRole returns the user's name from the claims, and the highest role that the user qualifies for. The arguments
// roleValues and missing are the results of roleClaim. It refuses a user who has no role.
func (p *Provider) nameAndRole(subject string, claims map[string]any, roleValues []string, missing string) (string, operator.Role, error) {
	if names := claimStrings(claims, p.cfg.NameClaim); len(names) > 0 && names[0] != "" {
		subject = names[0]
	}
	if len(subject) > maxNameLength {
		return "", "", refused("the name that the OpenID Connect provider gives is too long", "choose another claim with sign-on.name-claim")
	}
	if missing != "" {
		p.cfg.Logger.Warn("a user gets no role beyond everybody's", "user", subject, "cause", missing)
	}
	for _, role := range slices.Backward(operator.Roles) {
		for _, granting := range p.cfg.Roles[role] {
			if granting == "*" || slices.Contains(roleValues, granting) {
				return subject, role, nil
			}
		}
	}
	reason := cmp.Or(missing, "the claim "+p.cfg.RoleClaim+" of the OpenID Connect provider gives it")
	return "", "", refused(subject+" has no role at this server", "ask its administrator for one: "+reason)
}

// claimStrings returns the string values of a claim, or nil if the claim is absent. A name with dots, such as
// realm_access.roles, may also refer to a nested claim.
func claimStrings(claims map[string]any, name string) (all []string) {
	value, present := claims[name]
	if first, rest, nested := strings.Cut(name, "."); !present && nested {
		inner, _ := claims[first].(map[string]any)
		return claimStrings(inner, rest)
	}
	switch value := value.(type) {
	case string:
		return []string{value}
	case []any:
		all = []string{}
		for _, v := range value {
			if text, ok := v.(string); ok {
				all = append(all, text)
			}
		}
	}
	return all
}
