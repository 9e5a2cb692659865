package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// FromCentre returns cfg with its unset fields filled in from one of Seata's configuration centres, such as that of
// zookeeper.Registry.Centre: the nodes of the cluster that serves the transaction service group, time-outs, codec and
// compressor. Fields that cfg sets take precedence. The Client follows the centre while it is open: docs/centres.md
// has the keys, and says which changes take effect at once. The returned Config is for one Client.
//
// If cfg.Resolver is a registry (naming.Clustered), the nodes are looked up there, in the cluster to which the centre
// maps the group. Otherwise the centre lists the nodes, too, unless cfg has them.
//
// The last settings are kept in the user's cache directory, for a start while it is unreachable. It is an error if
// neither has settings.
func FromCentre(ctx context.Context, source centre.Source, cfg Config) (Config, error) {
	if cfg.Group == "" {
		cfg.Group = defaultGroup
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	f := &centreConfig{given: cfg, log: cfg.Logger}
	registry, clustered := cfg.Resolver.(naming.Clustered)
	source = centre.Asking(source, f.keys)
	if clustered || cfg.Resolver == nil && len(cfg.Addresses) == 0 {
		f.nodes = &groupNodes{source: source, group: cfg.Group, registry: registry, changed: make(chan struct{})}
	}
	f.follower = centre.Follower{
		Source: source, Wanted: centre.ForClient, Take: f.apply, Logger: cfg.Logger,
		Memory: centre.MemoryFile(source.String(), cfg.ApplicationID, cfg.Group),
	}
	if err := f.follower.Start(ctx); err != nil {
		return cfg, fmt.Errorf("settings of the client: %w", withRemedy(err))
	}
	filled := f.current
	filled.centre = f
	if f.nodes != nil {
		filled.Resolver = f.nodes
	}
	return filled, nil
}

// centreConfig holds the settings that a Client takes from a configuration centre.
type centreConfig struct {
	follower centre.Follower
	given    Config // what the program has set
	log      *slog.Logger
	nodes    *groupNodes // nil where the program names them

	current Config       // with the settings in force, and those that wait for the next start
	changed func(Config) // nil before Open
}

// centreField is a field of the Config that a key of Seata sets.
type centreField struct {
	key  string
	text func(*Config) fieldText
}

// keys returns the keys to look up in a centre that cannot list its own.
func (f *centreConfig) keys(known map[string]string) (keys []string) {
	for _, field := range centreFields {
		keys = append(keys, field.key)
	}
	if f.nodes == nil {
		return keys
	}
	keys = append(keys, "service.vgroupMapping."+f.given.Group)
	if cluster, err := file.Of("", known).Cluster(f.given.Group); err == nil && f.nodes.registry == nil {
		keys = append(keys, "service."+cluster+".grouplist")
	}
	return keys
}

// fieldText reads and writes a field.
type fieldText interface {
	isSet() bool
	set(text string) error
	String() string
}

var centreFields = []centreField{
	{"transport.rpcTmRequestTimeout", func(c *Config) fieldText { return millis{&c.TMTimeout} }},
	{"transport.rpcRmRequestTimeout", func(c *Config) fieldText { return millis{&c.RMTimeout} }},
	{"client.tm.defaultGlobalTransactionTimeout", func(c *Config) fieldText { return millis{&c.TM.Timeout} }},
	{"transport.serialization", func(c *Config) fieldText { return name{&c.Codec} }},
	{"transport.compressor", func(c *Config) fieldText { return name{&c.Compressor} }},
}

type millis struct{ at *time.Duration }

func (m millis) isSet() bool    { return *m.at != 0 }
func (m millis) String() string { return m.at.String() }
func (m millis) set(text string) error {
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n <= 0 {
		return fmt.Errorf("%q is no number of milliseconds from 1 to %d", text, int64(1)<<31-1)
	}
	*m.at = time.Duration(n) * time.Millisecond
	return nil
}

type name struct{ at *string }

func (n name) isSet() bool           { return *n.at != "" }
func (n name) String() string        { return *n.at }
func (n name) set(text string) error { *n.at = text; return nil }

// apply applies the centre's settings, all or none.
func (f *centreConfig) apply(settings map[string]string) error {
	next := f.given
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		for _, field := range centreFields {
			if at := field.text(&next); centre.Plain(field.key) == centre.Plain(key) && !field.text(&f.given).isSet() {
				if err := at.set(settings[key]); err != nil {
					errs = append(errs, fmt.Errorf("%s: %w", key, err))
				}
			}
		}
	}
	if _, err := next.withEncoding(); err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if f.nodes != nil {
		if err := f.nodes.apply(settings, f.log); err != nil {
			return err
		}
	}
	if f.changed != nil {
		f.report(next)
		f.changed(next)
	}
	f.current = next
	return nil
}

// report logs what has changed.
func (f *centreConfig) report(next Config) {
	for _, field := range centreFields {
		before, after := logValue(field.text(&f.current)), logValue(field.text(&next))
		if before == after {
			continue
		}
		message := "a setting has changed in the configuration centre"
		if !centre.Find(field.key).AtOnce {
			message = "a setting has changed in the configuration centre; the next start of this program uses it"
		}
		f.log.Info(message, "key", field.key, "old", before, "new", after)
	}
}

// logValue formats a field for the log.
func logValue(field fieldText) string {
	if !field.isSet() {
		return "default"
	}
	return field.String()
}

// timeouts are the time-outs that may change while a Client is open.
type timeouts struct{ tm, rm time.Duration }

// setTimeouts takes the time-outs of a Config, or the defaults.
func (c *Client) setTimeouts(cfg Config) {
	c.timeouts.Store(&timeouts{tm: cmp.Or(cfg.TMTimeout, defaultTMTimeout), rm: cmp.Or(cfg.RMTimeout, defaultRMTimeout)})
	c.tm.SetTimeout(cfg.TM.Timeout)
}
