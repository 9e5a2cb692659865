package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/javaerror"
	"github.com/qiao-tx/qiao/saga/machine"
)

// This file reads the saga log's tables.
//
// Some reads first call settleUnknownWrites. It makes sure that no earlier write of
// this process with an unknown outcome can still commit, so that the read shows the
// final result.

// scanStrings reads and closes a result that has one string column. It takes both return values of QueryContext.
func scanStrings(rows *sql.Rows, err error) ([]string, error) {
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	var all []string
	for rows.Next() {
		var s string
		if err := rows.Scan(&s); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, rows.Err()
}

const instanceColumns = "id, machine_id, tenant_id, parent_id, business_key, gmt_started, gmt_end, status, " +
	"compensation_status, is_running, gmt_updated, start_params, end_params, excep"

const rowColumns = "id, machine_inst_id, name, type, business_key, gmt_started, service_name, service_method, " +
	"service_type, is_for_update, status, input_params, output_params, excep, gmt_end, state_id_compensated_for, state_id_retried_for"

// Load implements Store.
func (s *SQL) Load(ctx context.Context, id string) (*machine.Log, error) {
	if err := s.settleUnknownWrites(ctx); err != nil {
		return nil, err
	}
	logs, err := s.loadAll(ctx, []string{id}, false /* skipUnreadable */)
	if err != nil {
		return nil, err
	}
	if len(logs) == 0 {
		return nil, fmt.Errorf("saga log: instance %s: %w", id, ErrNotFound)
	}
	return logs[0], nil
}

// Children implements Store.
func (s *SQL) Children(ctx context.Context, parentID string) ([]string, error) {
	if err := s.settleUnknownWrites(ctx); err != nil {
		return nil, err
	}
	ids, err := s.queryStrings(ctx, "SELECT id FROM {p}state_machine_inst WHERE parent_id = ? ORDER BY gmt_started DESC", parentID)
	if err != nil {
		return nil, fmt.Errorf("saga log: instances of %s: %w", parentID, err)
	}
	return ids, nil
}

// Signals implements Store.
func (s *SQL) Signals(ctx context.Context, ids []string) ([]*machine.Row, error) {
	var all []*machine.Row
	for chunk := range slices.Chunk(ids, loadChunkSize) {
		in, args := ownsql.InList(chunk)
		args = append(args, string(history.Signal), string(machine.Running))
		query := "SELECT " + rowColumns + " FROM {p}state_inst WHERE machine_inst_id IN " + in +
			" AND type = ? AND status = ? ORDER BY gmt_started, id"
		err := s.forEachRow(ctx, query, args, func(r *record) error {
			all = append(all, r.row())
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("saga log: signals: %w", err)
		}
	}
	return all, nil
}

// loadChunkSize is the number of instances that one SELECT reads.
const loadChunkSize = 200

// loadAll reads instances together with their step rows. If skipUnreadable is true, it omits unreadable values instead
// of failing, so that one corrupt instance does not prevent the other instances from being loaded.
func (s *SQL) loadAll(ctx context.Context, ids []string, skipUnreadable bool) ([]*machine.Log, error) {
	var all []*machine.Log
	for chunk := range slices.Chunk(ids, loadChunkSize) {
		logs, err := s.loadChunk(ctx, chunk, skipUnreadable)
		if err != nil {
			return nil, fmt.Errorf("saga log: read instances: %w", err)
		}
		all = append(all, logs...)
	}
	return all, nil
}

func (s *SQL) loadChunk(ctx context.Context, ids []string, skipUnreadable bool) ([]*machine.Log, error) {
	in, args := ownsql.InList(ids)
	byID := make(map[string]*machine.Log, len(ids))
	var all []*machine.Log
	var overflowIDs []string
	err := s.forEachRow(ctx, "SELECT "+instanceColumns+" FROM {p}state_machine_inst WHERE id IN "+in, args, func(r *record) error {
		log := &machine.Log{Instance: r.instance()}
		if strings.HasPrefix(r.text("end_params"), overflowMarker) {
			overflowIDs = append(overflowIDs, log.Instance.ID+overflowSuffix)
		}
		byID[log.Instance.ID] = log
		all = append(all, log)
		if skipUnreadable {
			r.err = nil
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	query := "SELECT " + rowColumns + " FROM {p}state_inst WHERE machine_inst_id IN " + in + " ORDER BY gmt_started, id"
	err = s.forEachRow(ctx, query, args, func(r *record) error {
		row := r.row()
		if log := byID[row.InstanceID]; log != nil {
			log.Rows = append(log.Rows, row)
		}
		if skipUnreadable {
			r.err = nil
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, s.loadOverflow(ctx, byID, overflowIDs, skipUnreadable)
}

// loadOverflow reads the variables that were too long for the column end_params from their overflow rows, and stores
// them in the instances of byID. Each of the ids ends in overflowSuffix.
func (s *SQL) loadOverflow(ctx context.Context, byID map[string]*machine.Log, ids []string, skipUnreadable bool) error {
	if len(ids) == 0 {
		return nil
	}
	texts := map[string]string{}
	in, args := ownsql.InList(ids)
	query := "SELECT id, machine_inst_id, input_params FROM {p}state_inst WHERE machine_inst_id IN " + in + " ORDER BY id"
	err := s.forEachRow(ctx, query, args, func(r *record) error {
		texts[r.text("machine_inst_id")] += r.text("input_params")
		return nil
	})
	if err != nil {
		return err
	}
	for id, text := range texts {
		r := &record{columns: map[string]any{"end_params": text}}
		i := byID[strings.TrimSuffix(id, overflowSuffix)].Instance
		i.EndParams = r.params("end_params")
		i.EndText = r.textView("end_params")
		if r.err != nil && !skipUnreadable {
			return fmt.Errorf("instance %s: %w", i.ID, r.err)
		}
	}
	return nil
}

// read runs a query outside of a transaction, and passes the result to f. It holds a slot of the read semaphore, which
// allows maxReads concurrent queries. So f must not start another read, which could deadlock.
func (s *SQL) read(ctx context.Context, query string, args []any, f func(*sql.Rows) error) error {
	select {
	case s.readSemaphore <- struct{}{}:
		defer func() { <-s.readSemaphore }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// Count slow queries. They suggest a shortage of connections, and make the store
	// write on fewer connections.
	slow := time.AfterFunc(slowRead, func() { s.slowReads.Add(1) })
	defer slow.Stop()
	return s.pool.Query(sqlctx.Bookkeeping(ctx), s.rewriteSQL(query), args, func(rows *sql.Rows) error {
		slow.Stop()
		return f(rows)
	})
}

// queryStrings runs a query with one result column, and returns the values as strings.
func (s *SQL) queryStrings(ctx context.Context, query string, args ...any) (all []string, err error) {
	err = s.read(ctx, query, args, func(rows *sql.Rows) error {
		all, err = scanStrings(rows, nil)
		return err
	})
	return all, err
}

// forEachRow runs a query, and calls f for each row of the result. The record is reused, so f must not keep it.
func (s *SQL) forEachRow(ctx context.Context, query string, args []any, f func(r *record) error) error {
	return s.read(ctx, query, args, func(rows *sql.Rows) error { return s.scanRecords(rows, f) })
}

func (s *SQL) scanRecords(rows *sql.Rows, f func(r *record) error) error {
	names, err := rows.Columns()
	if err != nil {
		return err
	}
	r := &record{columns: make(map[string]any, len(names)), location: s.cfg.Location}
	values := make([]any, len(names))
	pointers := make([]any, len(names))
	for i := range values {
		pointers[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(pointers...); err != nil {
			return err
		}
		for i, name := range names {
			r.columns[strings.ToLower(name)] = values[i]
		}
		err := f(r)
		err = errors.Join(err, r.err)
		if err != nil {
			return fmt.Errorf("row %v: %w", r.columns["id"], err)
		}
	}
	return rows.Err()
}

// record is one row of a query result, with its values keyed by lower-case column name. Its methods convert the values
// to Go types. err holds the first conversion error.
type record struct {
	columns  map[string]any
	location *time.Location
	err      error
}

func (r *record) text(column string) string {
	switch v := r.columns[column].(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte:
		return string(v)
	default:
		return fmt.Sprint(v)
	}
}

func (r *record) bytes(column string) []byte {
	switch v := r.columns[column].(type) {
	case []byte:
		return v
	case string:
		return []byte(v)
	}
	return nil
}

func (r *record) number(column string) int64 {
	n, err := strconv.ParseInt(r.text(column), 10, 64)
	r.noteError(column, err)
	return n
}

// flag reads a boolean column, in any of the forms in which the drivers return it.
func (r *record) flag(column string) bool {
	switch r.text(column) {
	case "1", "true", "t", "\x01":
		return true
	}
	return false
}

// time reads a timestamp column and returns it in UTC. The tables store times without a zone. If the driver has already
// converted the value to a time.Time, it has assumed a zone, so the clock time is reinterpreted in r.location.
func (r *record) time(column string) time.Time {
	switch v := r.columns[column].(type) {
	case nil:
		return time.Time{}
	case time.Time:
		return time.Date(v.Year(), v.Month(), v.Day(), v.Hour(), v.Minute(), v.Second(), v.Nanosecond(), r.location).UTC()
	}
	t, err := time.ParseInLocation("2006-01-02 15:04:05.999999", strings.Replace(r.text(column), "T", " ", 1), r.location)
	r.noteError(column, err)
	return t.UTC()
}

func (r *record) noteError(column string, err error) {
	if err != nil && r.err == nil {
		r.err = fmt.Errorf("%w: %s: %w", ErrUnreadable, column, err)
	}
}

func (r *record) value(column string) any {
	v, err := decodeValue(r.text(column))
	r.noteError(column, err)
	return v
}

func (r *record) params(column string) map[string]any {
	v := r.value(column)
	m, ok := v.(map[string]any)
	if v != nil && !ok {
		r.noteError(column, errors.New("want an object, {…}"))
	}
	return m
}

func (r *record) instance() *machine.Instance {
	i := &machine.Instance{
		ID:           r.text("id"),
		MachineID:    r.text("machine_id"),
		Tenant:       r.text("tenant_id"),
		ParentID:     r.text("parent_id"),
		BusinessKey:  r.text("business_key"),
		Started:      r.time("gmt_started"),
		Ended:        r.time("gmt_end"),
		Updated:      r.time("gmt_updated"),
		StartParams:  r.params("start_params"),
		EndParams:    r.params("end_params"),
		Failure:      javaerror.Decode(r.bytes("excep")),
		Status:       machine.Status(r.text("status")),
		Compensation: machine.Status(r.text("compensation_status")),
		Live:         r.flag("is_running"),
		StartText:    r.textView("start_params"),
		EndText:      r.textView("end_params"),
	}
	restoreKey(i)
	return i
}

func (r *record) row() *machine.Row {
	row := &machine.Row{
		ID:             r.text("id"),
		InstanceID:     r.text("machine_inst_id"),
		Name:           r.text("name"),
		Type:           r.text("type"),
		ServiceName:    r.text("service_name"),
		ServiceMethod:  r.text("service_method"),
		ServiceType:    r.text("service_type"),
		BusinessKey:    r.text("business_key"),
		CompensatedFor: r.text("state_id_compensated_for"),
		RetriedFor:     r.text("state_id_retried_for"),
		ForUpdate:      r.flag("is_for_update"),
		Started:        r.time("gmt_started"),
		Ended:          r.time("gmt_end"),
		Input:          r.value("input_params"),
		Output:         r.value("output_params"),
		OutputText:     r.textView("output_params"),
		Status:         machine.Status(r.text("status")),
		Failure:        javaerror.Decode(r.bytes("excep")),
	}
	if row.Status == machine.Running { // Java's table for PostgreSQL fills gmt_end as soon as the row is inserted.
		row.Ended = time.Time{}
	}
	return row
}

const definitionColumns = "id, tenant_id, app_name, name, status, gmt_create, ver, type, content, recover_strategy, comment_"

// Define implements Store. It stores d as the newest definition of its name, unless
// the newest definition already has the same version and content.
func (s *SQL) Define(ctx context.Context, d Definition) (Definition, error) {
	d.Content = s.limits.escaped(d.Content)
	old, err := s.Newest(ctx, d.Tenant, d.Name)
	if err == nil && d.Type == Code && (old.Name != d.Name || old.Tenant != d.Tenant) { // The collation has matched another flow.
		exact := s.dialect.EqualsExactly("name") + " AND " + s.dialect.EqualsExactly("tenant_id")
		old, err = s.readDefinition(ctx, d.Name, exact+" ORDER BY gmt_create DESC LIMIT 1", d.Name, d.Tenant)
	}
	hasOld := err == nil
	if hasOld && old.Version == d.Version && old.Content == d.Content {
		return old, nil
	}
	if d.Type == "" {
		d.Type = StateLanguage
	}
	if hasOld && !d.Created.After(old.Created) {
		// Newest orders by creation time, so the new definition must have a later time.
		d.Created = old.Created.Add(time.Millisecond)
	}
	if err != nil && !errors.Is(err, ErrNotFound) {
		return d, err
	}
	if err := s.storeDefinition(ctx, d); err != nil {
		return d, fmt.Errorf("saga log: store state machine %q: %w", d.Name, err)
	}
	return d, nil
}

// storeDefinition inserts a definition with the status "AC", which is Seata's code for an active definition.
func (s *SQL) storeDefinition(ctx context.Context, d Definition) error {
	l := &requestBuilder{store: s}
	table := s.cfg.TablePrefix + "state_machine_def."
	l.add(insertDefinition, d.ID, d.Tenant, s.limits.fitLabel(table+"app_name", d.App), d.Name, "AC", s.formatTime(d.Created), d.Version, d.Type,
		d.Content, nullIfEmpty(d.RecoverStrategy), nullIfEmpty(s.limits.fitLabel(table+"comment_", d.Comment)))
	if l.err != nil {
		return l.err
	}
	return s.submit(ctx, l.request)
}

// Newest implements Store.
func (s *SQL) Newest(ctx context.Context, tenant, name string) (Definition, error) {
	return s.readDefinition(ctx, fmt.Sprintf("state machine %q of tenant %s", name, tenant),
		"name = ? AND tenant_id = ? ORDER BY gmt_create DESC LIMIT 1", name, tenant)
}

// ByID implements Store.
func (s *SQL) ByID(ctx context.Context, id string) (Definition, error) {
	return s.readDefinition(ctx, "state machine "+id, "id = ?", id)
}

// readDefinition reads the definition that an SQL condition selects. description names it in error messages.
func (s *SQL) readDefinition(ctx context.Context, description, where string, args ...any) (Definition, error) {
	var found *Definition
	err := s.forEachRow(ctx, "SELECT "+definitionColumns+" FROM {p}state_machine_def WHERE "+where, args, func(r *record) error {
		found = &Definition{ID: r.text("id"), Name: r.text("name"), Tenant: r.text("tenant_id"), App: r.text("app_name"),
			Comment: r.text("comment_"), Version: r.text("ver"), RecoverStrategy: r.text("recover_strategy"),
			Content: r.text("content"), Type: r.text("type"), Created: r.time("gmt_create")}
		return nil
	})
	if err != nil {
		return Definition{}, fmt.Errorf("saga log: %s: %w", description, err)
	}
	if found == nil {
		return Definition{}, fmt.Errorf("saga log: %s: %w", description, ErrNotFound)
	}
	return *found, nil
}

// Read returns the log of an instance and its definition, without an open store. It is intended for tools: it only
// reads, and does not take the lease of cfg.Node.
func Read(ctx context.Context, cfg Config, id string) (*machine.Log, Definition, error) {
	s, err := openReader(ctx, cfg)
	if err != nil {
		return nil, Definition{}, err
	}
	log, err := s.Load(ctx, id)
	if err != nil {
		return nil, Definition{}, err
	}
	d, err := s.ByID(ctx, log.Instance.MachineID)
	return log, d, err
}
