# Sets up `service`: first on its holder, and on the standbys only if it works there.
#
# Options go through the shell module with quotes, because the command module would expand $NAME.

- name: Set up the service
  vars:
    service_options: "{{ service.options | default([], true) }}"
    accept_options: "{{ service.accept | default([], true) | map('regex_replace', '^', '--accept=') | list }}"
    command_words: [raftctl, units, add, "{{ service.unit }}", --replace, --output=json]
    words: "{{ command_words + service_options + accept_options }}"
    add: "{{ words | map('quote') | join(' ') }}"
    responses: "{{ ansible_play_hosts | map('extract', hostvars, 'preview') | selectattr('stdout', 'defined') | list }}"
    previews: "{{ responses | map(attribute='stdout') | map('from_json') | list }}"
    holders: "{{ previews | map(attribute='node') | select | list }}"
    # A new service keeps running on the first host of the inventory.
    holder: "{{ holders | first | default(groups.raftd[0]) }}"
    # An exclusive check passes on only one host, which need not be the first.
    is_new_and_exclusive: "{{ not holders and '--exclusive' in words }}"
    is_changing: "{{ previews | selectattr('changed') | list | length > 0 }}"
    needs_proof: "{{ is_changing and not is_new_and_exclusive }}"
  block:
    - name: Report the setup of {{ service.unit }} on a host that cannot preview it yet
      debug: {msg: "{{ service.unit }} would be set up, if this host does not have it yet."}
      changed_when: true
      when: not is_ready

    - name: Validate {{ service.unit }} on all hosts
      shell: {cmd: "{{ add }} --dry-run"}
      check_mode: false
      changed_when: false
      register: preview
      when: is_ready

    - name: Stop if the holder of {{ service.unit }} would lose an address
      vars:
        result: "{{ preview.stdout | from_json }}"
        # Only addresses are both dropped from the setup and stopped.
        lost: "{{ result.dropped | intersect(result.stopped) }}"
        unconfirmed: "{{ lost | difference(service.drop_addresses | default([], true)) }}"
      fail:
        msg: >-
          This would take down {{ unconfirmed | join(', ') }}. Correct the options, or confirm the
          change with `drop_addresses: {{ lost | to_json }}` beside them.
      when:
        - is_ready and inventory_hostname == holder
        - unconfirmed | length > 0

    - name: Stop if the health check fails on the holder of {{ service.unit }}
      vars:
        result: "{{ preview.stdout | from_json }}"
      fail:
        msg: "Nothing was applied, because the health check fails: {{ result.check.failure }}"
      when:
        - is_ready and needs_proof and inventory_hostname == holder
        - result.check is not none and not result.check.passes

    - name: Stop if the preflight command fails on the holder of {{ service.unit }}
      vars:
        result: "{{ preview.stdout | from_json }}"
      fail: {msg: "{{ result.warnings }}"}
      when:
        - is_ready and is_changing and inventory_hostname == holder
        - result.preflight is not none and not result.preflight.passes

    - import_tasks: add-service.yml
      vars: {position: holder}
      when: is_ready and inventory_hostname == holder

    # This also covers a holder that --limit excludes, which must already have the same setup.
    - name: Wait until {{ service.unit }} works on its holder
      vars:
        # A refusal prints no JSON. It ends the wait, and so does a holder that lacks the change.
        result: "{{ proof.stdout | from_json if proof.stdout else {} }}"
        is_final: "{{ not result or result.changed }}"
        is_running: "{{ result.get('node') == holder and result.hosts[0].state is match('runs$|is held') }}"
        is_healthy: "{{ not result.get('check') or result.check.passes }}"
      shell: {cmd: "{{ add }} --dry-run"}
      delegate_to: "{{ holder }}"
      run_once: true
      check_mode: false
      changed_when: false
      register: proof
      until: is_final or (is_running and is_healthy)
      retries: "{{ service.wait_seconds | default(30) // 2 }}"
      delay: 2
      when:
        - needs_proof
        - not ansible_check_mode or holder not in ansible_play_hosts

    - name: Stop if the holder of {{ service.unit }} lacks the change
      fail:
        msg: >-
          {{ service.unit }} must be changed on {{ holder }} first, but this run has not changed it
          there. Run the playbook again, and include {{ holder }}.
      run_once: true
      when: proof is not skipped and (proof.stdout | from_json).changed

    - import_tasks: add-service.yml
      vars: {position: standbys}
      when: is_ready and inventory_hostname != holder
