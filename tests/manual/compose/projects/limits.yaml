# Limits, users, capabilities and memory file systems.
- write:
    compose.yaml: |
      services:
        app:
          image: busybox
          restart: always
          command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
          mem_limit: 64m
          cpus: 0.5
          shm_size: 16m
          tmpfs: ["/scratch:size=8m"]
          read_only: true
          user: "1000:2000"
          group_add: ["3000"]
          working_dir: /www
          cap_drop: [all]
          cap_add: [CAP_NET_ADMIN]
          security_opt: ["no-new-privileges:true"]
          extra_hosts: ["printer:192.0.2.7"]
          sysctls: {net.ipv4.tcp_keepalive_time: 77}
- up: works
- in: app
  run: cd /sys/fs/cgroup; cat memory.max cpu.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us | cut -d' ' -f1 | xargs
  prints: 67108864 50000
  lasting: true
- {in: app, run: "df -k /dev/shm /scratch | awk 'NR > 1 {print $2}' | xargs", prints: 16384 8192, lasting: true}
- {in: app, run: "echo $(id -u) $(id -G) $PWD; touch /tmp/x || touch /scratch/x && ls /scratch", prints: "1000 2000 3000 /www\nx"}
- in: app
  run: awk '/^(CapBnd|NoNewPrivs|Seccomp):/ {print $2}' /proc/1/status | xargs
  prints: 0000000000001000 1 2
  lasting: true
- {in: app, run: grep printer /etc/hosts | xargs; cat /proc/sys/net/ipv4/tcp_keepalive_time, prints: "192.0.2.7 printer\n77", lasting: true}
