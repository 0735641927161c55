# Packs the tree that `make rpm` has prepared. build-package defines the macros that begin with "warren_".
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: warren
Version: %{warren_version}
Release: 1
Summary: Clustered message broker for RabbitMQ clients
License: Apache-2.0
# The libraries in /usr/lib/warren are private, so the package neither needs nor provides them.
AutoReqProv: no
Requires: glibc >= %{warren_glibc}
Requires(pre): /usr/sbin/useradd, /usr/sbin/groupadd
Recommends: ca-certificates
Suggests: logrotate

%description
Warren speaks AMQP 0-9-1, AMQP 1.0, MQTT, STOMP and the RabbitMQ stream
protocol, reads configuration files in the syntax of rabbitmq.conf, and
replicates queues with Raft. This package includes its libraries, whose
versions and licences are in /usr/share/doc/warren.

%install
cp -a %{_sourcedir}/root/. %{buildroot}

%files
/usr/bin/warren*
/usr/lib/warren
/usr/lib/systemd/system/warren.service
/usr/lib/systemd/system/warren-backup.service
/usr/lib/systemd/system/warren-backup.timer
/usr/lib/sysusers.d/warren.conf
/usr/share/bash-completion/completions/warrenctl
/usr/share/fish/vendor_completions.d/warrenctl.fish
/usr/share/zsh/site-functions/_warrenctl
/usr/share/warren
/usr/share/doc/warren
/usr/share/man/man*/warren*
%dir /etc/warren
%dir /etc/warren/conf.d
%config(noreplace) %attr(640, root, warren) /etc/warren/warren.conf
%config(noreplace) /etc/logrotate.d/warren
%config(noreplace) /etc/needrestart/conf.d/warren.conf

# The scripts are those of the Debian package, with dpkg's arguments. rpm passes the number of versions
# that will be installed, and needs the group before it unpacks the files.
%pre
getent group warren >/dev/null || groupadd --system warren

%post
if [ "$1" = 1 ]; then set -- configure ""; else set -- configure earlier; fi
%include %{_sourcedir}/postinst

%triggerpostun -- rabbitmq-server
set -- triggered
%include %{_sourcedir}/postinst

# Erasing takes the configuration too, so unlike dpkg's removal it disables the service.
%preun
if [ "$1" = 0 ]; then systemctl --no-reload disable warren.service warren-backup.timer >/dev/null 2>&1 || true; fi
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
%include %{_sourcedir}/prerm

%postun
set -- remove
%include %{_sourcedir}/postrm
