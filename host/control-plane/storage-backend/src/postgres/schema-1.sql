-- Schema version 1. A later version only adds, so that adjacent versions of kgents run together.

-- One row.
create table kgents_mesh (
  only_row boolean primary key default true check (only_row),
  schema_version integer not null,
  -- The oldest schema version whose programs can still use the database.
  schema_version_min integer not null,
  -- A known text, encrypted with the state key.
  key_check bytea not null,
  phase text not null check (phase in ('importing', 'active', 'exported')),
  -- The leader's lease. `holder` is random for each process, and null while nobody leads.
  holder text,
  epoch bigint not null default 0,
  renewals bigint not null default 0,
  leader bytea,
  -- Set by a replica that saw the database go back in time.
  has_lost_writes boolean not null default false
) with (fillfactor = 10);

-- The heartbeats of the replicas, for the status only. Unlogged, so that they never wait for a standby.
create unlogged table kgents_replicas (
  address text primary key,
  holder text not null,
  version text not null,
  seen timestamptz not null
);

-- The leader writes in lanes. Each has one statement in flight, with the next sequence number.
create table kgents_lanes (
  name text primary key,
  holder text,
  sequence bigint not null default 0
) with (fillfactor = 10);
insert into kgents_lanes (name) values ('rows'), ('trail');

-- Documents and the rows of tables. Values are encrypted. An index cannot hold a long key, so
-- `digest` is the key's SHA-256, and `prefix` its first bytes.
create table kgents_rows (
  kind text not null,
  digest bytea not null,
  prefix bytea not null,
  key bytea not null,
  value bytea not null,
  primary key (kind, digest)
);
create index kgents_rows_by_prefix on kgents_rows (kind, prefix);

-- The files of the audit trail. A chunk is one write, such as a group commit.
create table kgents_files (
  id bigint primary key,
  name text not null unique,
  length bigint not null default 0
) with (fillfactor = 50);

create table kgents_chunks (
  file bigint not null,
  start bigint not null,
  bytes bytea not null,
  mac bytea not null,
  primary key (file, start)
);
alter table kgents_chunks alter bytes set storage external;

-- Admits a write, and returns whether it is new. A repeated or overtaken one must have no effect.
-- The lane's row stays locked until the commit, so an election comes wholly before or after it.
-- A command that is no replica passes no holder.
create function kgents_admit(lane text, writer text, number bigint, acknowledged bigint)
returns boolean language plpgsql set lock_timeout = '5s' as $$
declare
  known kgents_lanes;
begin
  if current_setting('synchronous_commit') in ('off', 'local') then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  if writer is null then
    return true;
  end if;
  select * into known from kgents_lanes where name = lane for update;
  if known.holder is distinct from writer then
    raise exception 'another replica is the leader' using errcode = 'KG001';
  end if;
  if known.sequence < acknowledged then
    raise exception 'the database has lost writes that it acknowledged' using errcode = 'KG002';
  end if;
  -- A repeated write updates the row too, so that its commit waits for the standby.
  update kgents_lanes set sequence = greatest(sequence, number) where name = lane;
  return number > known.sequence;
end $$;

-- Sets rows, or removes those with a null value. Without `replaces`, existing rows stay.
create function kgents_put_rows(
  writer text, number bigint, acknowledged bigint, replaces boolean,
  kinds text[], prefixes bytea[], keys bytea[], new_values bytea[]
) returns void language plpgsql as $$
begin
  if not kgents_admit('rows', writer, number, acknowledged) then
    return;
  end if;
  delete from kgents_rows old using unnest(kinds, keys, new_values) as given (kind, key, value)
    where given.value is null and old.kind = given.kind and old.digest = sha256(given.key);
  insert into kgents_rows
    select kind, sha256(key), prefix, key, value
    from unnest(kinds, prefixes, keys, new_values) as given (kind, prefix, key, value)
    where value is not null
    on conflict (kind, digest) do update set value = excluded.value where replaces;
end $$;

-- Replaces the end of a file, from the start of one of its chunks or from its length.
create function kgents_write_file(
  writer text, number bigint, acknowledged bigint,
  file_id bigint, position_ bigint, new_bytes bytea, new_mac bytea
) returns void language plpgsql as $$
begin
  if not kgents_admit('trail', writer, number, acknowledged) then
    return;
  end if;
  update kgents_files set length = position_ + length(new_bytes)
    where id = file_id and length >= position_;
  if not found then
    raise exception 'a file of the audit trail was removed or truncated';
  end if;
  delete from kgents_chunks where file = file_id and start >= position_;
  if length(new_bytes) > 0 then
    insert into kgents_chunks values (file_id, position_, new_bytes, new_mac);
  end if;
end $$;

-- Gives a name to a new or existing file, and removes the file that had it. A null id only removes.
create function kgents_name_file(
  writer text, number bigint, acknowledged bigint, file_id bigint, new_name text
) returns void language plpgsql as $$
declare
  replaced bigint;
begin
  if not kgents_admit('trail', writer, number, acknowledged) then
    return;
  end if;
  delete from kgents_files where name = new_name and id is distinct from file_id
    returning id into replaced;
  delete from kgents_chunks where file = replaced;
  if file_id is not null then
    insert into kgents_files (id, name) values (file_id, new_name)
      on conflict (id) do update set name = new_name;
  end if;
end $$;

-- Makes `candidate` the leader, unless the lease has changed since it was read. Returns the epoch.
create function kgents_elect(candidate text, seen_epoch bigint, seen_renewals bigint, new_leader bytea)
returns bigint language plpgsql set lock_timeout = '5s' as $$
declare
  elected bigint;
begin
  perform kgents_admit(null, null, 0, 0);
  update kgents_mesh set holder = candidate, epoch = seen_epoch + 1, renewals = 0, leader = new_leader
    where holder = candidate or (epoch = seen_epoch and renewals = seen_renewals)
    returning epoch into elected;
  if found then
    update kgents_lanes set holder = candidate, sequence = 0 where holder is distinct from candidate;
  end if;
  return elected;
end $$;
