package meta

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestStampsOfPostgres(t *testing.T) {
	for text, want := range map[string][]string{
		"\nBEGIN\n  NEW.updated_at = now();\n  RETURN NEW;\nEND;\n":                                                                            {"updated_at"},
		"begin new.changed := current_timestamp; return new; end":                                                                              {"changed"},
		"BEGIN\r\n\t-- keep it fresh; NEW.n = 1\r\n\tNEW.\"Updated At\" := NOW(); /* both */ NEW.seen = clock_timestamp(); RETURN NEW;\r\nEND": {"Updated At", "seen"},
		"BEGIN NEW.t = (now() AT TIME ZONE 'utc'); RETURN NEW; END;":                                                                           {"t"},
		"BEGIN NEW.t = timezone('utc', pg_catalog.now()); RETURN NEW; END;":                                                                    {"t"},
		"BEGIN NEW.t = CAST(statement_timestamp() AS timestamp(3) without time zone); RETURN NEW; END;":                                        {"t"},
		"BEGIN NEW.t = transaction_timestamp()::timestamptz(0); NEW.d = LOCALTIMESTAMP(0)::date; RETURN NEW; END;":                             {"t", "d"},
		"DECLARE _copy record; BEGIN _copy := NEW; _copy.\"t\" = NOW(); RETURN _copy; END;":                                                    {"t"},
		"BEGIN IF NEW IS DISTINCT FROM OLD THEN NEW.t = now(); END IF; RETURN NEW; END;":                                                       {"t"},
		"BEGIN IF (row(OLD.*) IS DISTINCT FROM row(NEW.*)) THEN NEW.t = now(); END IF; RETURN NEW; END;":                                       {"t"},
		"BEGIN NEW.t = timezone('utc'::text, NOW()); NEW.u = now() AT TIME ZONE 'Asia/Tokyo'::text; RETURN NEW; END":                           {"t", "u"},
		"BEGIN NEW.t = date_trunc('second', now()); RETURN NEW; END":                                                                           {"t"},
		"BEGIN NEW.t = (EXTRACT(EPOCH FROM now()) * 1000)::bigint; RETURN NEW; END":                                                            {"t"},
		"BEGIN NEW.t = extract(epoch from current_timestamp)::int; RETURN NEW; END":                                                            {"t"},
		"BEGIN NEW.t = date_trunc(f(), now()); RETURN NEW; END":                                                                                nil,
		"BEGIN NEW.t = date_trunc('second', NEW.u); RETURN NEW; END":                                                                           nil,
		"BEGIN NEW.t = extract(epoch from NEW.u); RETURN NEW; END":                                                                             nil,
		"BEGIN NEW.t = extract(epoch from now()) * f(); RETURN NEW; END":                                                                       nil,
		"BEGIN NEW.t = timezone('utc'::mine, now()); RETURN NEW; END":                                                                          nil,
		"BEGIN NEW.t = now(); NEW.n = NEW.n + 1; RETURN NEW; END;":                                                                             nil,
		"BEGIN NEW.t = now(); PERFORM audit(); RETURN NEW; END;":                                                                               nil,
		"BEGIN INSERT INTO log VALUES (1); NEW.t = now(); RETURN NEW; END;":                                                                    nil,
		"BEGIN NEW.t = now() + f(); RETURN NEW; END;":                                                                                          nil,
		"BEGIN NEW.t = now() - interval '1 day'; RETURN NEW; END;":                                                                             nil,
		"BEGIN NEW.t = mine.now(); RETURN NEW; END;":                                                                                           nil,
		"BEGIN NEW.t = now()::mine; RETURN NEW; END;":                                                                                          nil,
		"BEGIN NEW.t = OLD.t; RETURN NEW; END;":                                                                                                nil,
		"BEGIN NEW.t = now(); RETURN OLD; END;":                                                                                                nil,
		"BEGIN IF NEW IS DISTINCT FROM OLD THEN NEW.t = now(); RETURN NEW; ELSE RETURN OLD; END IF; END;":                                      nil,
		"BEGIN NEW.t = now(); RETURN NULL; END;":                                                                                               nil,
		"BEGIN NEW.t = now(); END;":                                                                                                            nil,
		"BEGIN RETURN NEW; END;":                                                                                                               nil,
		"BEGIN NEW.t = now(); RETURN NEW; EXCEPTION WHEN others THEN PERFORM f(); RETURN NEW; END;":                                            nil,
		"BEGIN IF NEW.n <> OLD.n THEN NEW.t = now(); END IF; RETURN NEW; END;":                                                                 nil,
		"BEGIN IF NEW IS DISTINCT FROM NEW THEN NEW.t = now(); END IF; RETURN NEW; END;":                                                       nil,
		"BEGIN IF NEW IS DISTINCT FROM OLD THEN NEW.t = now(); ELSE PERFORM f(); END IF; RETURN NEW; END;":                                     nil,
		"BEGIN NEW.t = now(); /* /* */ PERFORM f(); */ RETURN NEW; END;":                                                                       nil,
		"BEGIN NEW.t = now(); --\rPERFORM f();\nRETURN NEW; END;":                                                                              nil,
		"DECLARE n int := f(); BEGIN NEW.t = now(); RETURN NEW; END;":                                                                          nil,
		"DECLARE c record; BEGIN c := NEW; NEW.t = now(); RETURN c; END;":                                                                      nil,
		"DECLARE c record; BEGIN c := OLD; c.t = now(); RETURN c; END;":                                                                        nil,
		"": nil,
	} {
		assert.Equal(t, want, postgresStampedColumns(text), text)
	}
	assert.True(t, testsRowChanged("WHEN ((old.* IS DISTINCT FROM new.*))"))
	for _, when := range []string{"WHEN ((old.n IS DISTINCT FROM new.n))", "WHEN ((old.* IS DISTINCT FROM new.*) AND f())", "WHEN (f())", "?", ""} {
		assert.False(t, testsRowChanged(when), when)
	}
}

func TestStampsOfMySQL(t *testing.T) {
	for text, want := range map[string][]string{
		"SET NEW.updated_at = NOW()":                                                               {"updated_at"},
		"set new.`updated at` := now(6), NEW.seen = SYSDATE();":                                    {"updated at", "seen"},
		"BEGIN\n  SET NEW.t = CURRENT_TIMESTAMP; # \nEND":                                          nil,
		"BEGIN\n  -- fresh\n  SET NEW.t = CURRENT_TIMESTAMP;\n  SET NEW.u = UTC_TIMESTAMP(3); END": {"t", "u"},
		"SET NEW.t = (LOCALTIMESTAMP())":                                                           {"t"},
		"SET NEW.t = UNIX_TIMESTAMP()":                                                             {"t"},
		"SET NEW.t = NOW(), NEW.n = 1":                                                             nil,
		"SET NEW.t = NOW(), @n = f()":                                                              nil,
		"SET NEW.t = NOW() + INTERVAL f() DAY":                                                     nil,
		"SET NEW.t = now ()":                                                                       nil, // may be a stored function
		"SET NEW.t = mine.now()":                                                                   nil,
		"SET NEW.t = NOW(f())":                                                                     nil,
		"BEGIN SET NEW.t = NOW(); INSERT INTO log VALUES (1); END":                                 nil,
		"BEGIN SET NEW.t = NOW(); /*! INSERT INTO log VALUES (1); */ END":                          nil,
		"BEGIN SET NEW.t = NOW(); /*M! INSERT INTO log VALUES (1); */ END":                         nil,
		"BEGIN IF NEW.t IS NULL THEN SET NEW.t = NOW(); END IF; END":                               nil,
		"BEGIN SET NEW.t = NOW(); SET NEW.n = NEW.n --1\n; END":                                    nil,
		"BEGIN END":                  nil,
		"INSERT INTO log VALUES (1)": nil,
	} {
		assert.Equal(t, want, mysqlStampedColumns(text), text)
	}
}
