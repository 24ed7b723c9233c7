-- Closes the tables and functions to other roles. Writes nothing if they are closed.
do $$
declare
  mesh pg_class := (select c from pg_class c where oid = 'kgents_mesh'::regclass);
  -- The schema was created in this transaction, so all its grants come from default privileges.
  is_new boolean := not exists (select from kgents_mesh);
  tables regclass[] := '{kgents_mesh, kgents_replicas, kgents_lanes, kgents_rows, kgents_files, kgents_chunks}';
  functions regproc[] := '{kgents_admit, kgents_put_rows, kgents_write_file, kgents_name_file, kgents_elect}';
  on_tables text := 'all on table ' || array_to_string(tables, ', ');
  on_functions text := 'all on function ' || array_to_string(functions, ', ');
  -- The users that depend on grants, and those of them that run a replica now.
  users oid[] := array(select oid from pg_roles
    where rolcanlogin and not is_new and not pg_has_role(oid, mesh.relowner, 'usage'));
  replicas oid[] := array(select distinct usesysid from pg_stat_activity
    where usesysid = any (users) and datname = current_database() and application_name like 'kgents%');
  other oid;
  role_name text;
  writes boolean;
begin
  if not pg_has_role(mesh.relowner, 'usage') then
    if exists (select from unnest(functions) f where not has_function_privilege(f, 'execute')) then
      raise 'this role could never lead; run: grant % to %', on_functions, quote_ident(current_user);
    end if;
    return;
  end if;
  -- Concurrent changes of privileges fail instead of waiting.
  perform pg_advisory_xact_lock(mesh.oid::bigint);
  if has_table_privilege('public', mesh.oid, 'update') then
    foreach other in array replicas loop
      execute format('grant %s to %s', on_tables, other::regrole);
    end loop;
  end if;
  -- PUBLIC is 0 and comes first, so that it hides no other role's rights.
  for other in
    select grantee from pg_class, aclexplode(relacl) where oid = any (tables)
    union select grantee from pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner))) where oid = any (functions)
    union select roleid from pg_auth_members where roleid = 'pg_write_all_data'::regrole and member = any (users)
    except select mesh.relowner order by 1
  loop
    role_name := case other when 0 then 'public' else other::regrole::text end;
    writes := has_table_privilege(other, mesh.oid, 'update');
    -- A user keeps a grant that was made by hand, or with which it can run a replica.
    if other = 0 or not exists (
      select from unnest(users) u where pg_has_role(u, other, 'member') and (
        not exists (select from pg_default_acl, aclexplode(defaclacl)
          where grantee = other and defaclrole = mesh.relowner and defaclnamespace in (0, mesh.relnamespace))
        or writes and (pg_has_role(u, other, 'usage') or u = any (replicas)))
    ) then
      execute format('revoke %s from %3$s cascade; revoke %2$s from %3$s cascade', on_tables, on_functions, role_name);
    elsif writes and not has_function_privilege(other, 'kgents_elect'::regproc, 'execute') then
      execute format('grant %s to %s', on_functions, role_name);
    end if;
  end loop;
end $$;
